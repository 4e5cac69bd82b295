"""The Kafka components. They run against librdkafka's built-in broker, and in a long run against Apache Kafka."""

import asyncio
import json
import math
import sys
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._systems.collector.component import Payload, PermanentError, RefusedError, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.receivers.kafka.receiver import SignalConsumer
from sextant._tools.testkit.telemetry import Sink, settings_for, spans
from sextant._tools.testkit.telemetry_data import configured, exporter, items, payload, receiver, resources
from tests.support.collectors import eventually
from tests.support.effort import long_test
from tests.support.kafka import KAFKA, apache_broker, builtin_broker
from tests.support.telemetry import all_items, bodies, points, profiles, receiving, started

pytestmark = [pytest.mark.timeout(400), pytest.mark.xdist_group("kafka")]


@pytest.fixture(scope="module")
def apache(tmp_path_factory):
    if not KAFKA.is_dir():
        pytest.skip("Apache Kafka is not installed")
    with apache_broker(tmp_path_factory.mktemp("kafka")) as running:
        yield running


@pytest.fixture(scope="module", params=["built-in", pytest.param("apache", marks=long_test)])
def broker(request):
    if request.param == "apache":
        yield request.getfixturevalue("apache")
    else:
        with builtin_broker() as running:
            yield running


def producing(broker, **config):
    once = {"timeout": "60s", "sending_queue": {"enabled": False}, "retry_on_failure": {"enabled": False}}
    settings = replace(settings_for("kafka"), signals=frozenset([*Signal, Signal.PROFILES]))
    return started(exporter("kafka", json.dumps({"brokers": [broker.address], **once, **config}), settings))


def consuming(broker, sink, topic, signal=Signal.LOGS, encoding="text", **config):
    group = {"group_id": topic, "initial_offset": "earliest", "session_timeout": "3s", "heartbeat_interval": "300ms"}
    own = {signal: {"topics": [topic], "encoding": encoding}}
    return receiving("kafka", json.dumps({"brokers": [broker.address], **group, **own, **config}), {signal: sink})


class Picky(Sink):
    """Raises the error that is set for a record's body, and notes each attempt."""

    def __init__(self, **errors: Exception) -> None:
        super().__init__()
        self.errors, self.attempts = errors, []

    async def consume(self, payload: Payload) -> None:
        body = payload.message().resource_logs[0].scope_logs[0].log_records[0].body.string_value
        self.attempts.append(body)
        if body in self.errors:
            raise self.errors[body]
        await super().consume(payload)


async def test_every_signal_and_encoding_arrives_as_it_was_sent(broker):
    sent = [
        spans("a", "b", service="shop"),
        payload(Signal.METRICS, [{"name": "m", "gauge": {"data_points": [{"as_int": 1}]}}]),
        payload(Signal.LOGS, [{"body": "é", "trace_id": "01" * 16}]),
        Payload.of(Signal.PROFILES, profiles("main")),
    ]
    del sent[-1].message().resource_profiles[0].resource.attributes[:]

    async def round_trip(one: Payload, encoding: str, compression: str) -> None:
        sink, topic = Sink(), f"{one.signal}-{encoding}"
        own = {one.signal: {"topic": topic, "encoding": encoding}}
        async with producing(broker, producer={"compression": compression, "required_acks": "all"}, **own) as stage:
            await stage.consume(one)
        async with consuming(broker, sink, topic, one.signal, encoding):
            await eventually(lambda: sink.payloads)
        assert [arrived.message() for arrived in sink.payloads] == [one.message()]

    codecs = zip(sent, ("gzip", "snappy", "lz4", "zstd"), strict=True)
    await asyncio.gather(*(round_trip(one, way, codec) for one, codec in codecs for way in ("otlp_proto", "otlp_json")))


async def test_a_fault_in_the_encoder_costs_one_record(broker, monkeypatch):
    def encode(body, **_options):
        if body == "bad":
            raise KeyError("a fault")
        return body

    monkeypatch.setattr("sextant._systems.collector.exporters.kafka.records.value_to_json", encode)
    sink = Sink()
    async with producing(broker, logs={"topic": "faults", "encoding": "raw"}) as stage:
        await stage.consume(payload(Signal.LOGS, [{"body": body} for body in ("a", "bad", "b")]))
    async with consuming(broker, sink, "faults"):
        await eventually(lambda: len(bodies(sink)) >= 2)
    assert sorted(bodies(sink)) == ["a", "b"]


async def test_bodies_headers_and_malformed_records(broker, caplog):
    async def read(encoding: str, *values: bytes) -> Sink:
        sink, topic = Sink(), f"bodies-{encoding}"
        broker.write(topic, *values, headers=[("Tenant", b"a"), ("empty", None)])
        extraction = {"extract_headers": True, "headers": ["Tenant", "none"]}
        async with consuming(broker, sink, topic, encoding=encoding, header_extraction=extraction):
            await eventually(lambda: sink.payloads)
        return sink

    raw, text, parsed = await asyncio.gather(
        read("raw", b"\xff"), read("text_shift_jis", "髙橋".encode("cp932")), read("json", b"{", b'{"a": [1.5]}')
    )
    assert [bodies(sink) for sink in (raw, text, parsed)] == [[b"\xff"], ["髙橋"], [{"a": [1.5]}]]
    assert "Failed to unmarshal a record" in caplog.text
    assert resources(parsed.payloads[0]) == [{"kafka.header.Tenant": "a"}]
    metadata = parsed.payloads[0].client.metadata
    assert (metadata["tenant"], metadata["kafka.topic"], metadata["kafka.offset"]) == (("a",), ("bodies-json",), ("1",))


@pytest.mark.parametrize("is_automatic", [True, False])
async def test_an_offset_is_committed_only_after_delivery(broker, is_automatic):
    topic, more = f"commit-{is_automatic}", {"error_backoff": {"initial_interval": "50ms"}}
    broker.write(topic, b"a", b"bad", b"fault", b"later", b"z")
    broker.write(topic, b"other", partition=1)
    first = Picky(bad=PermanentError("no"), fault=KeyError("no"), later=RefusedError("full"))
    async with consuming(broker, first, topic, autocommit={"enable": is_automatic}, **more):
        await eventually(lambda: first.attempts.count("later") >= 2 and "other" in first.attempts)
    assert sorted(bodies(first)) == ["a", "other"]
    assert (first.attempts.count("bad"), first.attempts.count("fault")) == (1, 1)
    second = Picky(later=RefusedError("full"))
    async with consuming(broker, second, topic, **more):
        await eventually(lambda: second.attempts)
        second.errors.clear()
        await eventually(lambda: "z" in second.attempts)
    assert bodies(second) == ["later", "z"]


async def test_marking_decides_what_is_skipped(broker, caplog):
    async def run(topic: str, error: Exception, marking: dict, is_over) -> list[str]:
        sink = Picky(bad=error)
        broker.write(topic, b"bad", b"z")
        async with consuming(broker, sink, topic, message_marking=marking):
            await eventually(lambda: is_over(sink))
        return sink.attempts

    assert await asyncio.gather(
        run("skips", RefusedError("full"), {"after": True, "on_error": True}, lambda sink: sink.payloads),
        run("stops", PermanentError("no"), {"after": True}, lambda _: "stops/0 is stopped" in caplog.text),
    ) == [["bad", "z"], ["bad"]]


async def test_a_rebalance_that_returns_a_paused_partition_loses_no_record():
    sink = Picky(a=RefusedError("full"))
    _, config = configured(
        "telemetry.receiver", "kafka", "{logs: {encoding: text}, error_backoff: {initial_interval: 30s}}"
    )
    consumer = SignalConsumer(Signal.LOGS, config, settings_for("kafka"), sink)
    records = [
        Mock(**{f"{name}.return_value": value for name, value in fields.items()})
        for fields in (
            {"topic": "t", "partition": 0, "offset": at, "value": body, "headers": None}
            for at, body in enumerate([b"a", b"b"])
        )
    ]
    member, thread = Mock(assigned=set()), Mock(run=AsyncMock(side_effect=lambda call, *given: call(*given)))
    member.fetch.return_value = records
    await consumer._round(thread, member)
    assert sink.attempts == ["a"]
    sink.errors.clear()
    member.fetch.side_effect = lambda *_: member.assigned.add(("t", 0)) or records
    await consumer._round(thread, member)
    assert bodies(sink) == ["a", "b"]


async def test_the_assignment_that_brought_a_record_does_not_end_its_pause():
    sink = Picky(a=RefusedError("full"))
    _, config = configured("telemetry.receiver", "kafka", "{logs: {encoding: text}}")
    consumer = SignalConsumer(Signal.LOGS, config, settings_for("kafka"), sink)
    consumer._pause = lambda *_: math.inf
    fields = {"topic": "t", "partition": 0, "offset": 0, "value": b"a", "headers": None}
    record = Mock(**{f"{name}.return_value": value for name, value in fields.items()})
    member, thread = Mock(assigned=set()), Mock(run=AsyncMock(side_effect=lambda call, *given: call(*given)))
    member.fetch.side_effect = lambda *_: member.assigned.add(("t", 0)) or [record]
    await consumer._round(thread, member)
    member.fetch.side_effect = lambda *_: []
    await consumer._round(thread, member)
    _offsets, resumed = member.fetch.call_args.args
    assert (sink.attempts, resumed) == (["a"], [])


async def test_topics_keys_headers_and_raw_bodies(broker):
    config = {
        "logs": {"encoding": "raw", "topic_from_metadata_key": "Topic"},
        "topic_from_attribute": "team",
        "partition_traces_by_id": True,
        "include_metadata_keys": ["Tenant"],
        "record_headers": {"fixed": "1"},
    }
    traces = [{"name": name, "trace_id": name * 32} for name in "121"]
    logs = payload(Signal.LOGS, [{"body": b"\xff"}, {"body": "text"}, {"body": {"a": 1}}, {}], {"team": "unused"})
    async with producing(broker, **config) as stage:
        await stage.consume(payload(Signal.TRACES, traces, {"team": "by-attribute"}))
        await stage.consume(logs.with_client(Client(metadata={"topic": ("by-header",), "tenant": ("a",)})))
    found = broker.read("by-attribute", 2)
    counts = {one.key(): Payload(Signal.TRACES, [one.value()]).item_count for one in found}
    assert counts == {b"1" * 32: 2, b"2" * 32: 1}
    found = broker.read("by-header", 3)
    assert {one.value() for one in found} == {b"\xff", b'"text"', b'{"a":1}'}
    assert found[0].headers() == [("fixed", b"1"), ("Tenant", b"a")]


async def test_equal_resources_get_one_key_in_whatever_order_their_attributes_are(broker):
    resource = {"s": "é", "i": -1, "d": 1.5, "b": True, "l": [1, "a"], "m": {"z": 1, "a": b"x"}}
    given = (resource, dict(reversed(resource.items())), {**resource, "i": "-1"}, {})
    parts = [payload(Signal.LOGS, [{"body": str(number)}], one).data for number, one in enumerate(given)]
    async with producing(broker, logs={"topic": "resources"}, partition_logs_by_resource_attributes=True) as stage:
        await stage.consume(Payload(Signal.LOGS, parts))
    found = sorted(broker.read("resources", 4), key=lambda one: items(Payload(Signal.LOGS, [one.value()]))[0]["body"])
    first, same, other, empty = (one.key() for one in found)
    assert first == same != other
    assert empty == bytes(16)


async def test_a_large_payload_is_split_and_a_large_item_is_refused(broker):
    sink = Sink()
    async with producing(broker, logs={"topic": "large"}, producer={"max_message_bytes": 2000}) as stage:
        await stage.consume(payload(Signal.LOGS, [{"body": "x" * 500}] * 20))
        with pytest.raises(PermanentError, match="max_message_bytes"):
            await stage.consume(payload(Signal.LOGS, [{"body": "x" * 2000}]))
    async with consuming(broker, sink, "large", encoding="otlp_proto"):
        await eventually(lambda: len(all_items(sink)) == 20)


async def test_a_silent_broker_is_a_retryable_error(broker):
    writers = []
    async with await asyncio.start_server(lambda _, writer: writers.append(writer), "127.0.0.1", 0) as silent:
        address = f"127.0.0.1:{silent.sockets[0].getsockname()[1]}"
        async with producing(broker, brokers=[address], timeout="200ms") as stage:
            with pytest.raises(RefusedError):
                await stage.consume(spans("a"))
        for writer in writers:
            writer.close()


@pytest.mark.parametrize(
    ("kind", "config", "message"),
    [
        ("receiver", "logs: {exclude_topics: [a]}", "regex pattern"),
        ("exporter", "auth: {sasl: {mechanism: OAUTHBEARER}}", "is not supported"),
        ("exporter", "{include_metadata_keys: [a], sending_queue: {batch: {}}}", "must include"),
    ],
)
def test_what_cannot_be_honoured_is_refused(kind, config, message):
    with pytest.raises(InvalidError, match=message):
        configured(f"telemetry.{kind}", "kafka", config)


def test_an_older_topic_and_encoding_apply_to_the_signals_in_use():
    text = "{topic: old, encoding: raw, metrics: {topic: own}}"
    assert configured("telemetry.exporter", "kafka", text)[1].logs.topic == "old"
    config = configured("telemetry.receiver", "kafka", text)[1]
    assert (config.logs.topics, config.logs.encoding, config.metrics.topics) == (["old"], "raw", ["own"])
    assert receiver("kafka", text, {Signal.LOGS: Sink()})
    with pytest.raises(ValueError, match='traces: encoding "raw" is not supported'):
        receiver("kafka", text, {Signal.TRACES: Sink()})
    with pytest.raises(ValueError, match='encoding "raw" is not supported'):
        exporter("kafka", text)


def test_an_empty_tls_section_turns_tls_on():
    config = configured("telemetry.receiver", "kafka", "{tls: , auth: {plain_text: {username: a, password: b}}}")[1]
    assert config.properties()["security.protocol"] == "sasl_ssl"


def test_without_the_extra_the_error_says_how_to_install_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "confluent_kafka", None)
    with pytest.raises(SextantError, match="install 'confluent-kafka>="):
        exporter("kafka", "{}")


@long_test
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
async def test_tls_and_sasl(apache, mechanism, caplog):
    def access(password: str, **tls: str) -> dict:
        sasl = {"mechanism": mechanism, "username": "shop", "password": password}
        return {"brokers": [apache.secure], "tls": tls, "auth": {"sasl": sasl}}

    sink, good = Sink(), access("secret", ca_file=apache.ca_file)
    async with producing(apache, traces={"topic": mechanism}, **good) as stage:
        await stage.consume(spans("a"))
    async with consuming(apache, sink, mechanism, Signal.TRACES, "otlp_proto", **good):
        await eventually(lambda: sink.payloads)
    for bad, cause in (
        (access("wrong", ca_file=apache.ca_file), "Authentication failed"),
        (access("secret"), "verify"),
    ):
        async with producing(apache, timeout="1s", **bad) as stage:
            with pytest.raises(RefusedError):
                await stage.consume(spans("a"))
            await eventually(lambda cause=cause: cause in caplog.text)


@long_test
async def test_patterns_of_topics_and_the_clusters_metrics(apache):
    sink, measured = Picky(c=RefusedError("full")), Sink()
    apache.write("lag-a", b"a", b"b", b"c", b"d", b"e")
    apache.write("lag-test", b"excluded")
    topics = {"topics": ["^lag-.*"], "exclude_topics": ["test$"], "encoding": "text"}
    config = {"brokers": [apache.address], "initial_delay": "1h", "topic_match": "lag-a", "group_match": "^lag$"}
    config["scrapers"] = ["brokers", "topics", "consumers"]
    async with (
        consuming(apache, sink, "lag", logs=topics, autocommit={"enable": False}),
        receiving("kafka_metrics", json.dumps(config), {Signal.METRICS: measured}) as scraper,
    ):
        await eventually(lambda: sink.attempts.count("c") >= 2)
        await scraper.controller.scrape()
    assert bodies(sink) == ["a", "b"]
    assert {name[6:]: value for name, about, value in points(measured) if not about.get("partition")} == {
        "brokers": 1,
        "topic.partitions": 4,
        "partition.current_offset": 5,
        "partition.oldest_offset": 0,
        "partition.replicas": 1,
        "partition.replicas_in_sync": 1,
        "consumer_group.members": 1,
        "consumer_group.offset": 2,
        "consumer_group.offset_sum": 2,
        "consumer_group.lag": 3,
        "consumer_group.lag_sum": 3,
    }
