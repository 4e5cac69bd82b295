"""Functions in the pipeline: what they see, what they change, what they drop."""

import asyncio
import threading
from pathlib import Path

import pytest
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2

from sextant._systems.collector.component import Payload, PermanentError, Signal
from sextant._systems.collector.pdata.items import Attributes
from sextant._systems.collector.processors.python.config import PythonConfig
from sextant._systems.collector.processors.python.processor import PythonProcessor
from sextant._tools.testkit.telemetry import Sink, settings_for, spans

MODULE = """
import numpy
from sextant._systems.collector.pdata.items import Point, Record, Span

def tidy(span: Span, *, unwanted: str) -> bool:
    span.attributes["parts"] = {"length": len(span.name), "service": span.resource["service"], "is": [True, 1.5, None]}
    span.attributes["gone"] = 1
    del span.attributes["gone"]
    span.status = "error"
    return span.name != unwanted

async def double(point: Point) -> None:
    point.value = point.value * 2
    point.name = f"{point.type}_{point.attributes.get('a', '-')}"

def upper(record: Record) -> None:
    record.body = record.body.upper() + record.scope.name

def fails(span):
    return 1 / 0

def picky(span):
    return {"good": True, "numpy": numpy.float64(1) > 2}[span.name]

def prefix(point):
    if point.value:
        point.name = "shop." + point.name
    return point.name != "shop.gone"

def tag(span):
    span.attributes["tags"] = ["a", {"b": []}]
    span.attributes["tags"].append("c")
    span.attributes["tags"][1]["b"].append(1)

def blocks(span, *, entered, released):
    entered.set()
    return released.wait(60)
"""


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    name = f"functions_{abs(hash(tmp_path))}"
    (tmp_path / f"{name}.py").write_text(MODULE)
    monkeypatch.syspath_prepend(str(tmp_path))
    return [str(tmp_path), name]


async def run(signal: Signal, payload: Payload, path: list[str], function: str, **keys: object) -> Sink:
    sink = Sink()
    config = PythonConfig(function=f"{path[1]}:{function}", path=path[:1], **keys)
    await PythonProcessor(signal, config, settings_for("python"), sink).consume(payload)
    return sink


async def test_a_span_is_changed_or_dropped(path: list[str]) -> None:
    payload = spans("keep", "drop", service="shop")
    sink = await run(Signal.TRACES, payload, path, "tidy", arguments={"unwanted": "drop"})
    (span,) = sink.payloads[0].message().resource_spans[0].scope_spans[0].spans
    parts = {pair.key: pair.value for pair in span.attributes[0].value.kvlist_value.values}
    assert (span.name, span.status.code, len(span.attributes)) == ("keep", 2, 1)
    assert (parts["length"].int_value, parts["service"].string_value) == (4, "shop")
    assert [value.WhichOneof("value") for value in parts["is"].array_value.values] == [
        "bool_value",
        "double_value",
        None,
    ]
    assert (await run(Signal.TRACES, spans("x", service="s"), path, "tidy", arguments={"unwanted": "x"})).payloads == []


async def test_points_and_records_have_their_own_words(path: list[str]) -> None:
    metrics = metrics_pb2.MetricsData()
    metric = metrics.resource_metrics.add().scope_metrics.add().metrics.add(name="m")
    metric.sum.data_points.add(as_int=21).attributes.add(key="a").value.string_value = "b"
    sink = await run(Signal.METRICS, Payload.of(Signal.METRICS, metrics), path, "double")
    changed = sink.payloads[0].message().resource_metrics[0].scope_metrics[0].metrics[0]
    assert (changed.name, changed.sum.data_points[0].as_int) == ("sum_b", 42)

    logs = logs_pb2.LogsData()
    scope = logs.resource_logs.add().scope_logs.add()
    scope.scope.name = "!"
    scope.log_records.add().body.string_value = "hello"
    sink = await run(Signal.LOGS, Payload.of(Signal.LOGS, logs), path, "upper")
    assert sink.payloads[0].message().resource_logs[0].scope_logs[0].log_records[0].body.string_value == "HELLO!"


async def test_a_function_that_fails_refuses_or_is_passed_over(path: list[str]) -> None:
    with pytest.raises(PermanentError, match="fails: ZeroDivisionError: division by zero"):
        await run(Signal.TRACES, spans("a"), path, "fails", error_mode="propagate")
    assert len((await run(Signal.TRACES, spans("a"), path, "fails", error_mode="silent")).payloads) == 1


async def test_a_function_that_does_not_fit_is_refused_before_the_start(path: list[str]) -> None:
    with pytest.raises(TypeError, match="the function wants a Point, a pipeline of traces has a Span"):
        await run(Signal.TRACES, spans("a"), path, "double")
    with pytest.raises(ValueError, match="cannot be loaded"):
        await run(Signal.TRACES, spans("a"), path, "nothing")
    with pytest.raises(ValueError, match='function must be given as "module:name"'):
        PythonConfig(function="module.name")


def only_spans(sink):
    return sink.payloads[0].message().resource_spans[0].scope_spans[0].spans


async def test_an_exception_costs_one_item_and_leaves_a_traceback(path, caplog):
    sink = await run(Signal.TRACES, spans("bad", "good", "numpy"), path, "picky")
    assert [span.name for span in only_spans(sink)] == ["good"]
    assert "failed for 1 items, which are dropped" in caplog.text
    assert "KeyError: 'bad'" in caplog.text


async def test_each_point_is_renamed_on_its_own_and_no_empty_metric_is_left(path):
    metrics = metrics_pb2.MetricsData()
    scope = metrics.resource_metrics.add().scope_metrics.add()
    for name, values in {"all": [1, 2, 3], "gone": [1], "some": [4, 0, 5]}.items():
        scope.metrics.add(name=name, unit="s", gauge={"data_points": [{"as_int": value} for value in values]})
    sink = await run(Signal.METRICS, Payload.of(Signal.METRICS, metrics), path, "prefix")
    found = sink.payloads[0].message().resource_metrics[0].scope_metrics[0].metrics
    assert [(one.name, one.unit, [point.as_int for point in one.gauge.data_points]) for one in found] == [
        ("shop.all", "s", [1, 2, 3]),
        ("shop.some", "s", [4, 5]),
        ("some", "s", [0]),
    ]


async def test_a_point_that_is_renamed_and_dropped_leaves_the_others_their_name(path):
    metrics = metrics_pb2.MetricsData()
    scope = metrics.resource_metrics.add().scope_metrics.add()
    scope.metrics.add(name="gone", gauge={"data_points": [{"as_int": 0}, {"as_int": 1}]})
    sink = await run(Signal.METRICS, Payload.of(Signal.METRICS, metrics), path, "prefix")
    (found,) = sink.payloads[0].message().resource_metrics[0].scope_metrics[0].metrics
    assert (found.name, [point.as_int for point in found.gauge.data_points]) == ("gone", [0])


async def test_changes_inside_a_list_take_effect(path):
    (span,) = only_spans(await run(Signal.TRACES, spans("a"), path, "tag"))
    assert Attributes(span.attributes)["tags"] == ["a", {"b": [1]}, "c"]


async def test_a_function_that_blocks_does_not_stall_the_event_loop(path):
    events = {"entered": threading.Event(), "released": threading.Event()}
    running = asyncio.create_task(run(Signal.TRACES, spans("a"), path, "blocks", arguments=events))
    await asyncio.to_thread(events["entered"].wait, 60)
    events["released"].set()
    assert len(only_spans(await running)) == 1


async def test_a_reload_takes_the_changed_code(path):
    assert len((await run(Signal.TRACES, spans("good"), path, "picky")).payloads) == 1
    Path(path[0], f"{path[1]}.py").write_text(MODULE.replace('"good": True', '"good":False'))
    assert (await run(Signal.TRACES, spans("good"), path, "picky")).payloads == []


def test_changes_to_what_setdefault_returns_take_effect():
    attributes = Attributes(logs_pb2.LogRecord().attributes)
    attributes.setdefault("list", []).append(1)
    attributes.setdefault("list", []).append(2)
    attributes.setdefault("map", {}).setdefault("inner", []).append(3)
    assert dict(attributes) == {"list": [1, 2], "map": {"inner": [3]}}
