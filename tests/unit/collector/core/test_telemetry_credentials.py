"""What exporters show to servers: tokens and certificates that are renewed."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.collector.component import RefusedError
from sextant._systems.collector.confmap.decoding import decode, encode
from sextant._systems.collector.extensions.oauth2client.extension import OAuth2Client, OAuth2Config
from sextant._systems.collector.net.config import GRPCClientConfig, HTTPClientConfig
from sextant._systems.collector.net.http_client import PostClient
from sextant._tools.testkit.telemetry import settings_for


async def test_tokens_are_shared_and_renewed() -> None:
    tokens = [b"second", b"first"]

    async def issue(request: Request) -> Response:
        form = await request.body(1000)
        if not tokens or form != b"grant_type=client_credentials&scope=a+b&key=k%26&client_id=me&client_secret=s%26":
            return Response(401, [], b"invalid_client")
        return Response(200, [], b'{"access_token": "%s", "expires_in": "3600"}' % tokens.pop())

    clock, server = VirtualClock(), HttpServer(issue, [TCPListener("127.0.0.1", 0)])
    async with running({"issuer": server}):
        raw = {"token_url": f"http://127.0.0.1:{server.addresses[0][1]}", "client_id": "me", "client_secret": "s&"}
        client = OAuth2Client(
            decode({**raw, "scopes": ["a", "b"], "endpoint_params": {"key": "k&"}}, OAuth2Config),
            settings_for("oauth2client", clock=clock),
        )
        async with running({"client": client}):
            for token in ("first", "second"):
                both = await asyncio.gather(client.credentials(), client.credentials())
                assert list(both) == [[("authorization", f"Bearer {token}")]] * 2
                await clock.advance(3301)
            with pytest.raises(RefusedError, match="status 401: invalid_client"):
                await client.credentials()


def test_endpoint_params_are_printed_only_on_request() -> None:
    raw = {"token_url": "http://127.0.0.1", "client_id": "me", "client_secret": "s"}
    config = decode({**raw, "endpoint_params": {"assertion": "hush", "resource": ["a", "b"]}}, OAuth2Config)
    assert encode(config)["endpoint_params"] == {"assertion": ["[REDACTED]"], "resource": ["[REDACTED]"] * 2}
    assert encode(config, reveals_secrets=True)["endpoint_params"] == {"assertion": ["hush"], "resource": ["a", "b"]}


def self_signed(name: str) -> bytes:
    key, subject = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string(f"CN={name}")
    begin, end = (datetime(year, 1, 1, tzinfo=UTC) for year in (2020, 2120))
    certificate = x509.CertificateBuilder(subject, subject, key.public_key(), 1, begin, end).sign(key, None)
    return certificate.public_bytes(Encoding.PEM) + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


async def test_certificates_are_read_again(tmp_path: Path) -> None:
    async def greet(request: Request) -> Response:
        assert request.peer.identity is not None
        return Response(200, [], request.peer.identity.common_name.encode())

    old, new, clock = self_signed("old"), self_signed("new"), VirtualClock()
    own, trusted = tmp_path / "own.pem", tmp_path / "trusted.pem"
    own.write_bytes(old)
    trusted.write_bytes(old + new)
    server = HttpServer(greet, [TCPListener("127.0.0.1", 0, tls=ServerTLS(str(trusted), str(trusted), str(trusted)))])
    tls = {"cert_file": str(own), "key_file": str(own), "insecure_skip_verify": True, "reload_interval": "1m"}
    config = decode({"tls": tls, "keepalive": {"enabled": False}}, HTTPClientConfig)
    async with running({"server": server}), StandaloneHost("test", clock) as host:
        poster = PostClient(f"https://127.0.0.1:{server.addresses[0][1]}", config, settings_for("otlphttp"), host)
        for content, name in ((old, b"old"), (new[:-60], b"old"), (new, b"new")):
            own.write_bytes(content)
            await clock.advance(61)
            assert (await poster.post([], b"")).body == name
        await poster.close()


@pytest.mark.parametrize(
    ("endpoint", "tls", "target"),
    [
        ("a:1", {}, "https://a:1"),
        ("http://a:1", {}, "https://a:1"),
        ("http://a:1", {"insecure": True}, "http://a:1"),
        ("passthrough:///a:1", {"insecure": True}, "http://a:1"),
        ("dns:///a:1", {"insecure": True, "ca_file": "ca.pem"}, "https://a:1"),
        ("http://a:1", {"insecure_skip_verify": True}, "https://a:1"),
        ("https://a:1", {"insecure": True}, "https://a:1"),
    ],
)
def test_when_grpc_is_encrypted(endpoint: str, tls: dict[str, object], target: str) -> None:
    assert decode({"endpoint": endpoint, "tls": tls}, GRPCClientConfig).target == target
