"""An unexpected exception in a processor costs the item that caused it, and no other."""

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import PermanentError, RefusedError, Signal
from sextant._systems.collector.isolation import StatelessProcessor
from sextant._systems.collector.processors.tail_sampling.policies import NamedPolicy, PolicyReader
from sextant._systems.collector.wireplan.nodes import ITEM, Closure
from sextant._systems.collector.wireplan.steps import Edit
from sextant._tools.testkit.telemetry import Sink, settings_for, spans
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, payload, processor
from tests.support.telemetry import all_items


class Marking(StatelessProcessor):
    """Appends a mark to each span's name, and fails on names that begin with ``bad`` or ``refused``."""

    def process(self, payload):
        message = payload.editable()
        for span in message.resource_spans[0].scope_spans[0].spans:
            if span.name.startswith(("bad", "refused")):
                raise KeyError(span.name) if span.name.startswith("bad") else PermanentError(span.name)
            span.name += "!"
        return payload.replaced(message)


def names(sink):
    return [item["name"] for item in all_items(sink)]


def dropped(caplog):
    return [record.dropped_items for record in caplog.records if record.exc_info]


async def test_the_other_items_are_processed_once_and_stay_in_order(caplog):
    sink, sent = Sink(), spans("a", "bad", "b", "c", "bad", "bad", "d", service="shop")
    await Marking(sink).consume(sent.replaced(sent.editable()))
    assert names(sink) == ["a!", "b!", "c!", "d!"]
    assert len(sink.payloads) == 1
    assert dropped(caplog) == [3]


@pytest.mark.parametrize(
    ("sent", "error"), [(["bad"], KeyError), (["bad", "bad"], KeyError), (["bad", "a", "refused"], PermanentError)]
)
async def test_the_sender_hears_of_a_refusal_and_of_a_total_loss(sent, error):
    sink = Sink()
    with pytest.raises(error):
        await Marking(sink).consume(spans(*sent))
    assert not sink.payloads


async def test_the_search_is_bounded_when_each_piece_repeats_a_large_resource():
    sizes = []

    class Measuring(Marking):
        def process(self, payload):
            sizes.append(payload.size)
            return super().process(payload)

    sink, sent = Sink(), spans("a", *["bad"] * 200, service="x" * 100_000)
    with pytest.raises(KeyError):
        await Measuring(sink).consume(sent)
    whole, *pieces = sizes
    assert 60 * whole < sum(pieces) <= 64 * whole, "searching to the end would take 400 times the payload's size"
    assert not sink.payloads


@pytest.mark.parametrize("error", [KeyError("downstream"), RefusedError("full")])
async def test_an_error_further_down_repeats_nothing(error):
    class Failing(Sink):
        async def consume(self, payload):
            await super().consume(payload)
            raise error

    sink = Failing()
    with pytest.raises(type(error)):
        await Marking(sink).consume(spans("a", "b"))
    assert names(sink) == ["a!", "b!"]


async def test_a_fault_in_the_middle_of_a_wire_plan(caplog):
    def fail(cursor):
        if cursor.item.text(0x2A).startswith("bad"):
            raise KeyError("a fault")

    chain = [sink := Sink()]
    for mark in "4321":
        config = f"""trace_statements: ['set(span.name, Concat([span.name, "{mark}"], ""))']"""
        chain.append(processor("transform", config, Signal.TRACES, chain[-1]))
        chain[-1].steps = chain[-1].plan()
    chain[2].steps.append(Edit(ITEM, None, [Closure(fail)]))
    await chain[-1].consume(spans("a", "bad", "b"))
    assert names(sink) == ["a1234", "b1234"]
    assert dropped(caplog) == [1]


async def test_a_stateful_processor_counts_the_other_points_once(caplog):
    points = [{"count": count, "time_unix_nano": time} for time, count in enumerate([1, 13, 2], 1)]
    points[1]["zero_threshold"] = float("inf")  # lies in no bucket
    metric = {"name": "m", "exponential_histogram": {"aggregation_temporality": 1, "data_points": points}}
    sink = Sink()
    await processor("delta_to_cumulative", "", Signal.METRICS, sink).consume(payload(Signal.METRICS, [metric]))
    assert [point["count"] for point in all_items(sink)[0]["exponential_histogram"]["data_points"]] == [1, 3]
    assert dropped(caplog) == [1]


@pytest.mark.parametrize("error", [KeyError("a fault"), OSError("disk full")])
@pytest.mark.parametrize("type_", ["tail_sampling", "span_metrics"])
async def test_what_sends_in_the_background_survives_any_error(type_, error, caplog):
    sink, clock = PipelineSinks(), VirtualClock()
    sink.error, settings = error, settings_for(type_, clock=clock)
    if type_ == "tail_sampling":
        config = "{decision_wait: 1s, policies: [{name: all, type: always_sample}]}"
        stage = processor(type_, config, Signal.TRACES, sink, settings=settings)
    else:
        stage = connector(type_, "metrics_flush_interval: 1s", Signal.TRACES, Signal.METRICS, sink, settings)
    async with StandaloneHost("test", clock) as host:
        await stage.start(host)
        for _ in range(2):
            await stage.consume(spans("a", **{"service.name": "shop"}))
            for _ in range(4):
                await clock.advance(1)
            sink.error = None
    assert sink.payloads
    assert error.args[0] in caplog.text


async def test_a_faulty_sampling_policy_leaves_the_decision_to_the_others(caplog, monkeypatch):
    def decide(_trace):
        raise KeyError("a fault")

    read = PolicyReader.read
    faulty = NamedPolicy("faulty", decide, is_drop=False, is_final=True)
    monkeypatch.setattr(PolicyReader, "read", lambda *given: [faulty, *read(*given)])
    sink = Sink()
    stage = processor("tail_sampling", "policies: [{name: all, type: always_sample}]", Signal.TRACES, sink)
    await stage.consume(spans("a"))
    await stage.stop()
    assert names(sink) == ["a"]
    assert "a fault" in caplog.text
