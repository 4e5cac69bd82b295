"""The components with steps of their own give the same results with either engine, however a request is encoded."""

import json
from random import Random

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.collector.component import Payload, PermanentError, Signal
from sextant._systems.collector.pdata import engine
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, processor
from tests.support.effort import scaled
from tests.support.otlp_fuzz import KEYS, Requests, canonical

pytestmark = pytest.mark.slow

ITEMS = {Signal.TRACES: "span", Signal.LOGS: "log", Signal.METRICS: "datapoint"}
CONDITIONS = ['attributes["a"] != nil', 'Len(attributes["b"]) > 1', 'resource.attributes["m"] == nil']


def settings():
    return settings_for("it", clock=VirtualClock())


def count(rng, signal):
    attributes = [{"key": rng.choice(KEYS[:4])}, {"key": "service.name", "default_value": 1}]
    metrics = {
        name: {"conditions": rng.sample(CONDITIONS, n), "attributes": attributes[n:]} for n, name in enumerate("xy")
    }
    config = dict.fromkeys(("spans", "spanevents", "logs", "datapoints"), metrics)
    sink = PipelineSinks()
    return connector("count", json.dumps(config), signal, Signal.METRICS, sink, settings()), [sink]


def routing(rng, signal):
    names = [f"{signal}/{name}" for name in "abc"]
    editors = ["route()", 'delete_key(attributes, "a")', 'delete_key(resource.attributes, "b")']
    table = [
        {
            "context": rng.choice(["resource", ITEMS[signal], ITEMS[signal]]),
            "statement": f"{rng.choice(editors)} where {condition}",
            "action": rng.choice(["move", "copy"]),
            "pipelines": [rng.choice(names)],
        }
        for condition in CONDITIONS
    ]
    config = {"table": table, "default_pipelines": names[:1]}
    sink = PipelineSinks(*names)
    return connector("routing", json.dumps(config), signal, signal, sink, settings()), sink.sinks.values()


def log_dedup(rng, signal):
    fields = rng.sample(["attributes", "attributes.a", "attributes.m.a", "body.a", "body.m.b"], rng.randrange(3))
    config = {rng.choice(["include_fields", "exclude_fields"]): fields, "conditions": CONDITIONS[: rng.randrange(3)]}
    return processor("log_dedup", json.dumps(config), signal, sink := Sink(), None, settings()), [sink]


def groupbyattrs(rng, signal):
    config = {"keys": rng.sample(KEYS[:4], rng.randrange(3))}
    return processor("groupbyattrs", json.dumps(config), signal, sink := Sink()), [sink]


def redaction(rng, signal):
    """Return two in a row, so that the second finds a summary."""
    first = sink = Sink()
    options = {
        "allow_all_keys": True,
        "ignored_keys": KEYS[3:4],
        "blocked_values": ["[aT1]"],
        "blocked_key_patterns": ["^[bm]"],
        "allowed_values": ["^a"],
        "redact_all_types": True,
    }
    for _ in range(2):
        config = dict(
            rng.sample(sorted(options.items()), 4), allowed_keys=KEYS[:3], summary=rng.choice(["debug", "info"])
        )
        first = processor("redaction", json.dumps(config), signal, first)
    return first, [sink]


def known_fields(payload):
    message = payload.editable()
    message.DiscardUnknownFields()
    return message


def random_request(seed, signal):
    return Requests(Random(seed), seed % 2 * 0.05).message(MESSAGE_TYPES[signal].DESCRIPTOR)


@pytest.mark.parametrize(
    ("build", "signal"),
    [
        *((build, signal) for build in (count, routing, groupbyattrs, redaction) for signal in ITEMS),
        (log_dedup, Signal.LOGS),
    ],
)
async def test_the_engines_agree(build, signal, monkeypatch):
    outputs = 0
    for seed in range(scaled(6)):
        request = random_request(seed, signal)
        usual = known_fields(Payload(signal, [request])).SerializeToString()
        outcomes = []
        for choice, data in ((engine.Engine.ENCODED, request), (engine.Engine.DECODED, usual)):
            monkeypatch.setattr(engine, "preferred", choice)
            stage, sinks = build(Random(seed), signal)
            try:
                await stage.consume(Payload(signal, [data, usual]))
            except PermanentError:
                outcomes.append("refused")
                continue
            await stage.stop()
            outcomes.append([[canonical(known_fields(one)) for one in sink.payloads] for sink in sinks])
            outputs += any(outcomes[-1])
        assert outcomes[0] == outcomes[1], seed
    assert outputs


@pytest.mark.parametrize("signal", ITEMS)
def test_json_is_written_alike(signal, monkeypatch):
    for seed in range(scaled(10)):
        message = MESSAGE_TYPES[signal].FromString(random_request(seed, signal))
        texts = []
        for choice in engine.Engine:
            monkeypatch.setattr(engine, "preferred", choice)
            texts.append(to_json(message))
        assert texts[0] == texts[1], seed
