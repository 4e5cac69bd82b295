"""Profiles pass through pipelines whole, each request with its own dictionary."""

import json

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Signal
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._systems.collector.pdata.validation import MalformedError, received
from sextant._tools.testkit.collector import collector
from tests.support.collectors import PROTOBUF, eventually
from tests.support.telemetry import profiles

GATE = "service.profilesSupport"
BEHIND = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}, http: {endpoint: "127.0.0.1:0"}}}}
exporters: {sink: }
service: {pipelines: {profiles: {receivers: [otlp], exporters: [sink]}}}
"""


@pytest.mark.parametrize(
    ("type_", "protocol", "more"),
    [("otlp", "grpc", ", tls: {insecure: true}"), ("otlphttp", "http", ""), ("otlphttp", "http", ", encoding: json")],
)
async def test_requests_arrive_unmerged_with_their_dictionaries(type_, protocol, more, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "zone=a,service.name=other")
    async with collector(BEHIND, gates=GATE) as behind:
        port = behind.address("otlp", protocol)[1]
        front = f"""
        receivers: {{otlp: {{protocols: {{http: {{endpoint: "127.0.0.1:0"}}}}}}}}
        extensions: {{file_storage: {{directory: {tmp_path}}}}}
        processors: {{memory_limiter: {{check_interval: 1s, limit_mib: 9999}}, resource_detection: {{override: false}}}}
        connectors: {{forward: }}
        exporters:
          debug: {{verbosity: detailed}}
          nop:
          {type_}:
            {{endpoint: "http://127.0.0.1:{port}", sending_queue: {{storage: file_storage, batch: {{}}}}{more}}}
        service:
          extensions: [file_storage]
          pipelines:
            profiles: {{receivers: [otlp], processors: [memory_limiter, resource_detection], exporters: [forward]}}
            profiles/out: {{receivers: [forward], exporters: [{type_}, debug, nop]}}
        """
        async with collector(front, gates=GATE) as running:
            client = HttpClient(f"http://127.0.0.1:{running.address('otlp', 'http')[1]}")
            for name in ("main", "work"):
                body = profiles(name).SerializeToString()
                reply = await client.request("POST", "/v1development/profiles", headers=[PROTOBUF], body=body)
                assert reply.status == 200
            await client.close()
            await eventually(lambda: len(behind.sinks["sink"].payloads) == 2)
    arrived = sorted((one.message() for one in behind.sinks["sink"].payloads), key=lambda one: str(one.dictionary))
    for name, message in zip(("main", "work"), arrived, strict=True):
        (resource,) = message.resource_profiles
        assert message.dictionary == profiles(name).dictionary
        assert resource.scope_profiles == profiles(name).resource_profiles[0].scope_profiles
        attributes = [(pair.key, pair.value.string_value) for pair in resource.resource.attributes]
        assert attributes == [("service.name", "shop"), ("zone", "a")]
    assert f"{(b'p' * 16).hex()} samples=2" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("gates", "processors", "message"),
    [("", "[]", "gated under"), (GATE, "[batch]", 'processor for data type "profiles": telemetry type is not')],
)
async def test_profiles_need_the_gate_and_components_that_declare_them(gates, processors, message):
    more = f"{{processors: {{batch: }}, service: {{pipelines: {{profiles: {{processors: {processors}}}}}}}}}"
    with pytest.raises(SextantError, match=message):
        async with collector(BEHIND, more, gates=gates):
            pass


def test_iterating_over_signals_does_not_declare_profiles():
    assert list(Signal) == ["traces", "metrics", "logs"]
    assert Signal("profiles") is Signal.PROFILES


@pytest.mark.usefixtures("each_engine")
def test_samples_are_counted_and_ids_are_hex_in_json():
    assert received(Signal.PROFILES, profiles("f").SerializeToString()).item_count == 2
    document = json.loads(to_json(profiles("f")))
    assert document["dictionary"]["linkTable"][1]["spanId"] == (b"s" * 8).hex()
    assert document["resourceProfiles"][0]["scopeProfiles"][0]["profiles"][0]["profileId"] == (b"p" * 16).hex()


@pytest.mark.usefixtures("each_engine")
def test_references_are_checked_and_their_copies_bounded():
    message = profiles("f" * (1 << 20))
    attributes = message.resource_profiles[0].resource.attributes
    attributes.add(key_strindex=-1)
    with pytest.raises(MalformedError, match="refers to string -1"):
        received(Signal.PROFILES, message.SerializeToString())
    del attributes[:]
    for _ in range(65):
        attributes.add(key_strindex=1)
    with pytest.raises(MalformedError, match="send them in parts"):
        received(Signal.PROFILES, message.SerializeToString())
