"""What follows what, and which configurations cannot be connected, in otelcol's words."""

import pytest

from sextant._systems.collector.component import ComponentID
from sextant._systems.collector.config import PipelineConfig, PipelineID
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pipeline.plan import Plan, PlanError, make_plan


def ids(text: str) -> list[ComponentID]:
    return [ComponentID.parse(part) for part in text.split()]


def plan(*pipelines: str, same: str = "fwd", to_metrics: str = "count") -> Plan:
    """Plan ``name: receivers | processors | exporters`` with connectors of two kinds."""
    parsed = {}
    for pipeline in pipelines:
        name, _, parts = pipeline.partition(":")
        receivers, processors, exporters = (ids(part) for part in parts.split("|"))
        parsed[PipelineID.parse(name)] = PipelineConfig(receivers=receivers, processors=processors, exporters=exporters)
    connectors = dict.fromkeys(same.split(), lambda a, b: a is b)
    return make_plan(parsed, connectors | dict.fromkeys(to_metrics.split(), lambda _, b: b is Signal.METRICS))


def test_whoever_takes_comes_before_whoever_sends() -> None:
    found = plan("traces: r | a b | x fwd", "traces/2: fwd r2 | c | y x", "metrics: r | | x")
    order = [f"{node.kind[0]}:{node.id}" for node in found.order]
    assert order.index("p:b") < order.index("p:a")
    assert order.index("e:x") < order.index("p:c") < order.index("c:fwd") < order.index("p:b")
    assert set(order[-2:]) == {"r:r", "r:r2"}
    exporter = next(node for node in found.order if node.id == "x")
    assert found.signals(exporter) == {Signal.TRACES, Signal.METRICS}


@pytest.mark.parametrize(
    ("pipelines", "problem"),
    [
        (
            ["traces: r | | fwd", "traces/2: r | | x"],
            'connector "fwd" used as exporter in [traces] pipeline but not used in any supported receiver pipeline',
        ),
        (
            ["traces: fwd | | x"],
            'connector "fwd" used as receiver in [traces] pipeline but not used in any supported exporter pipeline',
        ),
        (
            ["traces: r | | count", "logs: count | | x"],
            'connector "count" used as exporter in [traces] pipeline but not used in any supported receiver pipeline',
        ),
    ],
)
def test_what_cannot_be_connected_is_refused(pipelines: list[str], problem: str) -> None:
    with pytest.raises(PlanError) as told:
        plan(*pipelines, same="fwd fwd2")
    # a cycle may be told from any of its connectors on
    assert (
        sorted(set(str(told.value).split(" -> "))) == sorted(set(problem.split(" -> "))) or str(told.value) == problem
    )
