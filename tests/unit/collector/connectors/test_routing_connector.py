"""Who gets what."""

from typing import Any

import pytest

from sextant._systems.collector.component import Payload, PermanentError, RefusedError, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.payload import Client
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, items, payload, resources

PIPELINES = ("a", "b", "c", "other")


async def routed(config: str, given: Payload) -> dict[str, list[Any]]:
    next_ = PipelineSinks(*PIPELINES)
    await connector("routing", config, given.signal, given.signal, next_).consume(given)
    return {
        name: [item for one in sink.payloads for item in items(one)]
        for name, sink in next_.sinks.items()
        if sink.payloads
    }


def logs(*names: str, **resource: str) -> Payload:
    return payload(Signal.LOGS, [{"severity_text": name} for name in names], resource)


def texts(found: dict[str, list[Any]]) -> dict[str, str]:
    return {name: "".join(item["severity_text"] for item in found_items) for name, found_items in found.items()}


TABLE = """
    default_pipelines: [other]
    table:
      - {condition: 'attributes["env"] == "prod"', pipelines: [a]}
      - {condition: 'log.severity_text == "x"', pipelines: [b, c]}
"""


async def test_resources_and_items_take_the_first_route() -> None:
    assert texts(await routed(TABLE, logs("x", "y", env="prod"))) == {"a": "xy"}
    assert texts(await routed(TABLE, logs("x", "y", "x", env="dev"))) == {"b": "xx", "c": "xx", "other": "y"}


async def test_copies_go_on() -> None:
    config = """
        table:
          - {context: resource, condition: "true", action: copy, pipelines: [a]}
          - {statement: 'route() where log.severity_text != "x"', action: copy, pipelines: [b]}
          - {condition: 'log.severity_text == "y"', pipelines: [c]}
    """
    assert texts(await routed(config, logs("x", "y"))) == {"a": "xy", "b": "y", "c": "y"}


async def test_the_sender_decides() -> None:
    config = """
        default_pipelines: [other]
        table:
          - {context: request, condition: 'request["X-Tenant"] == "one"', pipelines: [a]}
          - {condition: 'otelcol.client.metadata["X-Tenant"][0] == "two"', pipelines: [b]}
          - {context: resource, condition: 'otelcol.client.addr == "10.0.0.1"', pipelines: [c]}
    """
    for tenant, name in (("one", "a"), ("two", "b"), ("three", "other")):
        given = logs("x").with_client(Client(metadata={"x-tenant": (tenant,)}))
        assert texts(await routed(config, given)) == {name: "x"}
    assert texts(await routed(config, logs("x").with_client(Client("10.0.0.1")))) == {"c": "x"}


async def test_data_points_leave_their_metric() -> None:
    config = """
        default_pipelines: [other]
        table: [{condition: 'datapoint.attributes["k"] == "v"', pipelines: [a]}]
    """
    metric = {
        "name": "m",
        "unit": "s",
        "gauge": {"data_points": [{"as_int": 1, "attributes": {"k": "v"}}, {"as_int": 2}]},
    }
    found = await routed(config, payload(Signal.METRICS, [metric], {"r": 1}))
    assert found == {
        "a": [{"name": "m", "unit": "s", "gauge": {"data_points": [{"as_int": 1, "attributes": {"k": "v"}}]}}],
        "other": [{"name": "m", "unit": "s", "gauge": {"data_points": [{"as_int": 2}]}}],
    }


async def test_resource_and_scope_stay_around_what_is_taken() -> None:
    next_ = PipelineSinks(*PIPELINES)
    config = "table: [{condition: 'span.name == \"x\"', pipelines: [a]}]"
    given = payload(Signal.TRACES, [{"name": "x"}, {"name": "y"}], {"r": 1}, {"name": "library"})
    await connector("routing", config, Signal.TRACES, Signal.TRACES, next_).consume(given)
    (found,) = next_.sinks["a"].payloads
    assert resources(found) == [{"r": 1}]
    assert found.message().resource_spans[0].scope_spans[0].scope.name == "library"


async def test_errors() -> None:
    config = (
        "error_mode: {mode}\ndefault_pipelines: [other]\ntable: [{{condition: 'Len(log.body) > 3', pipelines: [a]}}]"
    )
    assert texts(await routed(config.format(mode="ignore"), logs("x"))) == {"other": "x"}
    with pytest.raises(PermanentError):
        await routed(config.format(mode="propagate"), logs("x"))


async def test_a_refusal_is_told_after_the_others_got_theirs() -> None:
    next_ = PipelineSinks(*PIPELINES)
    next_.sinks["a"].error = RefusedError("full")
    stage = connector("routing", TABLE, Signal.LOGS, Signal.LOGS, next_)
    given = logs("x", env="prod")
    message = given.editable()
    message.resource_logs.extend(logs("x").message().resource_logs)
    with pytest.raises(RefusedError, match="full"):
        await stage.consume(given.replaced(message))
    assert len(next_.sinks["b"].payloads) == 1


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("{}", "the routing table is empty"),
        ("table: [{pipelines: [a]}]", "no condition or statement provided"),
        ("table: [{condition: 'true'}]", "no pipelines defined"),
        ("table: [{condition: 'true', statement: 'route()', pipelines: [a]}]", "both condition and statement provided"),
        ("table: [{condition: 'nonsense(', pipelines: [a]}]", r"table\[0\]"),
        ("table: [{context: x, condition: 'true', pipelines: [a]}]", "invalid context: x"),
    ],
)
async def test_mistakes(config: str, problem: str) -> None:
    with pytest.raises(InvalidError, match=problem):
        await routed(config, logs())


async def test_unknown_pipelines() -> None:
    with pytest.raises(ValueError, match="no pipeline z"):
        await routed("table: [{context: resource, condition: 'true', pipelines: [z]}]", logs())


@pytest.mark.parametrize(
    "route", ["context: span, condition: IsRootSpan()", "condition: IsRootSpan() and span.kind == 0"]
)
async def test_root_spans_take_their_own_route(route: str) -> None:
    config = f"default_pipelines: [other]\ntable: [{{{route}, pipelines: [a]}}]"
    found = await routed(
        config, payload(Signal.TRACES, [{"name": "root"}, {"name": "child", "parent_span_id": "01" * 8}])
    )
    assert {name: [span["name"] for span in spans] for name, spans in found.items()} == {
        "a": ["root"],
        "other": ["child"],
    }


async def test_a_number_out_of_range_follows_the_error_mode() -> None:
    config = """
        default_pipelines: [other]
        table: [{condition: 'Year(Unix(log.attributes["ms"])) > 2000', pipelines: [a]}]
    """
    records = [{"severity_text": "x", "attributes": {"ms": 1_700_000_000_000}}]
    assert texts(await routed(config, payload(Signal.LOGS, records))) == {"other": "x"}
    with pytest.raises(PermanentError):
        await routed(config + "    error_mode: propagate", payload(Signal.LOGS, records))
