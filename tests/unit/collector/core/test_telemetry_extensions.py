"""Credentials, probes and pages, asked for over real connections."""

import asyncio
import base64
import gzip
import json
import threading
import urllib.request
from pathlib import Path
from urllib.error import HTTPError

import bcrypt
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.htpasswd import apr1, is_right
from sextant._shared.wire.http.messages import Headers
from sextant._systems.collector.component import EXTENSION
from sextant._systems.collector.confmap.decoding import decode, encode
from sextant._systems.collector.extensions.basicauth.extension import BasicAuthConfig, BasicAuthServer, HtpasswdConfig
from sextant._systems.collector.extensions.bearertokenauth.extension import BearerToken, BearerTokenConfig
from sextant._systems.collector.interfaces import UnauthenticatedError
from sextant._tools.testkit.collector import RunningCollector, collector
from sextant._tools.testkit.telemetry import settings_for
from sextant._tools.testkit.telemetry_data import configured
from tests.support.waits import until

PIPELINE = """
exporters: {sink: }
service: {pipelines: {traces: {receivers: [otlp], exporters: [sink]}}, extensions: [EXTENSIONS]}
"""


async def get(address: tuple[str, int], path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes]:
    call = urllib.request.Request("http://{}:{}{}".format(*address, path), body, headers)

    def send() -> tuple[int, bytes]:
        try:
            with urllib.request.urlopen(call, timeout=10) as reply:
                return reply.status, reply.read()
        except HTTPError as error:
            with error:
                return error.code, error.read()

    return await asyncio.to_thread(send)


def extension(running: RunningCollector, id_: str) -> tuple[str, int]:
    assert running.service.collector is not None
    host, port = running.service.collector.extension(id_).http.address
    return host, port


def test_passwords_are_compared_as_htpasswd_keeps_them() -> None:
    assert apr1(b"myPassword", "qHDFfhPC") == "$apr1$qHDFfhPC$nITSVHgYbDAK1Y0acGRnY0"
    kept = [
        bcrypt.hashpw(b"secret", bcrypt.gensalt(4)).decode(),
        apr1(b"secret", "salt"),
        "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
        "secret",
    ]
    assert [is_right("secret", entry) for entry in kept] == [True] * 4
    assert [is_right("Secret", entry) for entry in kept] == [False] * 4


async def test_one_collector_signs_and_the_other_checks(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("one\n")
    checking = f"""
extensions:
  basicauth: {{htpasswd: {{inline: "user:{bcrypt.hashpw(b"pass", bcrypt.gensalt(4)).decode().replace("$", "$$")}"}}}}
  bearertokenauth: {{filename: {token}}}
receivers:
  otlp: {{protocols: {{http: {{endpoint: "127.0.0.1:0", include_metadata: true, auth: {{authenticator: basicauth}}}}}}}}
  otlp/grpc: {{protocols: {{grpc: {{endpoint: "127.0.0.1:0", auth: {{authenticator: bearertokenauth}}}}}}}}
""" + PIPELINE.replace("[otlp]", "[otlp, otlp/grpc]").replace("EXTENSIONS", "basicauth, bearertokenauth")
    async with collector(checking) as behind:
        _, http = behind.address("otlp", "http")
        _, grpc = behind.address("otlp/grpc", "grpc")
        signing = f"""
extensions:
  basicauth: {{client_auth: {{username: user, password: pass}}}}
  bearertokenauth: {{token: one}}
receivers: {{otlp: {{protocols: {{http: {{endpoint: "127.0.0.1:0"}}}}}}}}
exporters:
  otlphttp: {{endpoint: "http://127.0.0.1:{http}", auth: {{authenticator: basicauth}}}}
  otlp: {{endpoint: "127.0.0.1:{grpc}", tls: {{insecure: true}}, auth: {{authenticator: bearertokenauth}}}}
service:
  extensions: [basicauth, bearertokenauth]
  pipelines: {{traces: {{receivers: [otlp], exporters: [otlphttp, otlp]}}}}
"""
        async with collector(signing) as running:
            body = b'{"resourceSpans": [{"scopeSpans": [{"spans": [{"name": "a"}]}]}]}'
            address = running.address("otlp", "http")
            assert (await get(address, "/v1/traces", body, **{"Content-Type": "application/json"}))[0] == 200
        users = [payload.client.auth for payload in behind.sinks["sink"].payloads]
        assert sorted(map(str, users)) == sorted(["{'username': 'user'}", "{'raw': 'Bearer one'}"])
        wrong = f"Basic {base64.b64encode(b'user:nope').decode()}"
        kind = {"Content-Type": "application/json"}
        assert (await get(("127.0.0.1", http), "/v1/traces", b"{}", **kind, Authorization=wrong))[0] == 401
        status, reply = await get(("127.0.0.1", http), "/v1/traces", b"{}", **kind)
        assert (status, json.loads(reply)) == (401, {"code": 16, "message": "no basic auth provided"})


async def test_probes_and_pages_show_the_collector() -> None:
    config = """
extensions: {health_check: {endpoint: "127.0.0.1:0"}, zpages: {endpoint: "127.0.0.1:0"}}
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}}}}
""" + PIPELINE.replace("EXTENSIONS", "health_check, zpages")
    async with collector(config) as running:
        status, body = await get(extension(running, "health_check"), "/")
        assert (status, json.loads(body)["status"]) == (200, "Server available")
        assert (await get(extension(running, "health_check"), "/other"))[0] == 404
        pages = extension(running, "zpages")
        status, body = await get(pages, "/debug/pipelinez")
        assert status == 200
        assert b"<td>traces</td><td>false</td><td>otlp</td><td></td><td>sink</td>" in body
        for page in ("servicez", "extensionz", "featurez", "statusz"):
            assert (await get(pages, f"/debug/{page}"))[0] == 200
        assert running.service.collector is not None
        running.service.collector.extension("health_check").pipelines_not_ready()
        assert (await get(extension(running, "health_check"), "/"))[0] == 503


async def test_a_missing_extension_is_named() -> None:
    config = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0", auth: {authenticator: basicauth}}}}}
""" + PIPELINE.replace("EXTENSIONS", "")
    with pytest.raises(Exception, match='failed to resolve extension "basicauth": not found'):
        async with collector(config):
            pass


async def test_the_collector_measures_itself() -> None:
    config = """
receivers: {otlp: {protocols: {http: {endpoint: "127.0.0.1:0"}}}}
exporters: {debug: }
service:
  pipelines: {logs: {receivers: [otlp], exporters: [debug]}}
  telemetry: {metrics: {readers: [{pull: {exporter: {prometheus: {host: 127.0.0.1, port: 0, without_units: true}}}}]}}
"""
    async with collector(config, is_measured=True) as running:
        body = b'{"resourceLogs": [{"scopeLogs": [{"logRecords": [{}, {}]}]}]}'
        await get(running.address("otlp", "http"), "/v1/logs", body, **{"Content-Type": "application/json"})
        assert running.service.measurements is not None
        (address,) = running.service.measurements.addresses
        assert isinstance(address, tuple)
        _, text = await get(address, "/metrics")
        assert b'otelcol_receiver_accepted_log_records{receiver="otlp",transport="http"} 2\n' in text
        assert b'target_info{service_name="otelcol"' in text
        assert b"otelcol_process_uptime " in text


async def test_measurements_are_sent_to_others() -> None:
    behind = """
receivers: {otlp: {protocols: {http: {endpoint: "127.0.0.1:0"}, grpc: {endpoint: "127.0.0.1:0"}}}}
exporters: {sink: }
service: {pipelines: {metrics: {receivers: [otlp], exporters: [sink]}}}
"""
    async with collector(behind) as other:
        http, grpc = (other.address("otlp", protocol)[1] for protocol in ("http", "grpc"))
        config = f"""
receivers: {{nop: }}
exporters: {{nop: }}
service:
  pipelines: {{logs: {{receivers: [nop], exporters: [nop]}}}}
  telemetry:
    metrics:
      readers:
        - periodic: {{interval: 20, exporter: {{otlp: {{endpoint: "http://127.0.0.1:{http}/v1/metrics"}}}}}}
        - periodic: {{exporter: {{otlp: {{protocol: grpc, insecure: true, endpoint: "127.0.0.1:{grpc}"}}}}}}
"""
        async with collector(config, is_measured=True):
            while len(other.sinks["sink"].payloads) < 3:
                await SystemClock().sleep(0.01)
        metrics = other.sinks["sink"].payloads[-1].message().resource_metrics[0].scope_metrics[0].metrics
        assert "otelcol_process_uptime" in {metric.name for metric in metrics}


async def test_a_profile_names_what_works() -> None:
    config = """
extensions: {pprof: {endpoint: "127.0.0.1:0"}}
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}}}}
""" + PIPELINE.replace("EXTENSIONS", "pprof")

    def busy_on_purpose() -> None:
        has_begun.set()
        while not is_over.is_set():
            sum(range(1000))

    has_begun, is_over = threading.Event(), threading.Event()
    async with collector(config) as running:
        address = extension(running, "pprof")
        working = asyncio.create_task(asyncio.to_thread(busy_on_purpose))
        try:
            await until(has_begun.is_set)
            status, body = await get(address, "/debug/pprof/profile?seconds=0.8")
        finally:
            is_over.set()
        await working
        assert (status, b"busy_on_purpose" in gzip.decompress(body)) == (200, True)
        assert (await get(address, "/debug/pprof/profile?seconds=x"))[0] == 400
        assert b"task extension pprof" in (await get(address, "/debug/pprof/goroutine"))[1]


@pytest.mark.parametrize(("text", "tokens"), [("", []), ("one \n\n \n two\n", ["one", "two"])])
async def test_a_blank_line_is_no_token(text: str, tokens: list[str], tmp_path: Path, caplog) -> None:
    (tmp_path / "tokens").write_text(text)
    bearer = BearerToken(BearerTokenConfig(filename=str(tmp_path / "tokens")), settings_for("bearertokenauth"))
    async with StandaloneHost("test") as host:
        await bearer.start(host)
    with pytest.raises(UnauthenticatedError, match="does not match"):
        await bearer.authenticate(Headers([("authorization", "Bearer ")]))
    for token in tokens:
        assert await bearer.authenticate(Headers([("authorization", f"Bearer {token}")])) == {"raw": f"Bearer {token}"}
    assert ("there is no token" in caplog.text) == (not tokens)


def test_inline_passwords_are_secrets() -> None:
    config = decode({"htpasswd": {"inline": "user:pass"}}, BasicAuthConfig)
    assert encode(config)["htpasswd"]["inline"] == "[REDACTED]"
    assert encode(config, reveals_secrets=True)["htpasswd"]["inline"] == "user:pass"


@pytest.mark.parametrize("name", ["health_check", "zpages"])
async def test_middlewares_are_refused(name: str) -> None:
    factory, config = configured(EXTENSION, name, "middlewares: [{id: limiter}]")
    with pytest.raises((ValueError, SextantError), match="'middlewares' are not supported"):
        factory.create(config, {"settings": settings_for(name)})


@pytest.mark.parametrize("kept", ["$1$salt$abc", "$5$salt$abc", "$6$salt$abc", "$y$j9T$salt$abc", "$argon2id$v=19$a"])
async def test_an_unsupported_hash_is_no_plain_password(kept: str, caplog) -> None:
    assert not is_right(kept, kept)
    assert is_right("$my$secret", "$my$secret")
    server = BasicAuthServer(decode({"inline": f"ann:{kept}\nbob:$my$secret"}, HtpasswdConfig))
    async with StandaloneHost("test", SystemClock()) as host:
        await server.start(host)
    assert caplog.messages == ["the user 'ann' cannot log in: the password's hash is not supported; use bcrypt"]
