"""The processor ``wasm``."""

import contextlib

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wasm.errors import WasmError
from sextant._systems.collector.component import PermanentError, Signal
from sextant._systems.collector.processors.wasm.config import WasmConfig
from sextant._systems.collector.processors.wasm.processor import WasmProcessor
from sextant._tools.testkit.telemetry import Sink, settings_for, spans
from tests.support.wasmmodules import ENDLESS, GREEDY, call, data, made_by_others

FORWARD = "(call $result (local.get 0) (local.get 1))"


def module(directory, body):
    path = directory / "main.wat"
    path.write_text(f"""(module
      (import "otelwasm" "set_result_traces" (func $result (param i32 i32)))
      (import "otelwasm" "set_status_reason" (func $reason (param i32 i32)))
      (memory (export "memory") 1) {data(0, b"not today")}
      (func (export "abi_version_v1"))
      (func (export "alloc") (param i32) (result i32) (i32.const 64))
      (func (export "get_supported_telemetry") (result i32) (i32.const 4))
      (func (export "start") (export "shutdown") (result i32) (i32.const 0))
      (func (export "otelwasm_consume_traces") (param i32 i32) (result i32) {body} (i32.const 0)))""")
    return path


@contextlib.asynccontextmanager
async def processing(path, signal=Signal.TRACES, **config):
    stage = WasmProcessor(signal, WasmConfig(path=str(path), **config), settings_for("wasm"), Sink())
    async with running({"wasm": stage}):
        yield stage


@pytest.mark.parametrize(("body", "counts"), [("", [2]), (FORWARD * 2, [4]), (call("result", 0, 0), [])])
async def test_a_batch_is_kept_replaced_or_dropped(tmp_path, body, counts):
    async with processing(module(tmp_path, body)) as stage:
        await stage.consume(spans("a", "b"))
    assert [one.item_count for one in stage.next.payloads] == counts


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", [ENDLESS, GREEDY, call("result", 0, 9), f"{call('reason', 0, 9)} (return (i32.const 1))"]
)
async def test_a_fault_costs_one_batch_or_nothing(tmp_path, fault):
    path = module(tmp_path, f"(if (i32.gt_u (local.get 1) (i32.const 999)) (then {fault}))")
    large, small = spans("a" * 1000), spans("b")
    async with processing(path, timeout=0.5) as strict, processing(path, timeout=0.5, error_mode="ignore") as lenient:
        with pytest.raises(PermanentError, match="error processing traces"):
            await strict.consume(large)
        await strict.consume(small)
        await lenient.consume(large)
    assert [one.data for one in (*strict.next.payloads, *lenient.next.payloads)] == [small.data, large.data]


async def test_a_module_for_another_signal_does_not_start(tmp_path):
    with pytest.raises(WasmError, match="does not process logs"):
        await processing(module(tmp_path, ""), Signal.LOGS).__aenter__()


@pytest.mark.timeout(600)
async def test_the_example_of_otelwasm():
    config = {"attribute_name": "line", "attribute_value": "north"}
    async with processing(made_by_others("add_new_attribute"), plugin_config=config, timeout=30) as stage:
        for _ in range(20):
            await stage.consume(spans(*map(str, range(500))))
    found = stage.next.payloads[-1].message().resource_spans[0].scope_spans[0].spans
    assert [(one.name, one.attributes[0].value.string_value) for one in found] == [
        (str(n), "north") for n in range(500)
    ]
