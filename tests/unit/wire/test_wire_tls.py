"""TLS: optional client certificates, garbage, slow handshakes, certificate reload."""

import asyncio
import datetime as dt
import shutil
import ssl
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._shared.wire.http.pool import Origin, Pool
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import ClientLimits, Limits
from sextant._shared.wire.tls import ClientTLS, ServerTLS, identity_of
from tests.support.stalls import ignoring_stalls
from tests.support.waits import until


async def who(request) -> Response:
    peer = request.peer
    identity = peer.identity
    names = "nobody" if identity is None else f"{identity.common_name} {'/'.join(identity.organizations)}"
    return Response(200, [("x-tls", str(peer.is_tls))], names.encode())


class Serving:
    def __init__(self, tls: ServerTLS, limits: Limits | None = None):
        self.server = HttpServer(who, [TCPListener(tls=tls)], limits)
        self.host = StandaloneHost("tls")

    async def __aenter__(self):
        await self.host.__aenter__()
        await self.server.start(self.host)
        return self.server

    async def __aexit__(self, *exc):
        await self.server.stop()
        await self.host.__aexit__(None, None, None)


def url(server, host="127.0.0.1") -> str:
    return f"https://{host}:{server.addresses[0][1]}"


async def ask(server, tls: ClientTLS, host="127.0.0.1"):
    client = HttpClient(url(server, host), tls)
    try:
        return await client.request("GET", "/", timeout_seconds=10)
    finally:
        await client.close()


@pytest.mark.slow
async def test_client_certificate_is_asked_for_and_not_required(authority):
    async with Serving(authority.server_tls()) as server:
        assert (await ask(server, authority.client_tls())).body == b"nobody"
        pair = authority.issue("jane", ("system:masters", "devs"))
        reply = await ask(server, authority.client_tls(pair))
        assert (reply.body, reply.headers.get("x-tls")) == (b"jane system:masters/devs", "True")


async def test_a_connection_that_was_closed_twice_can_be_aborted(authority):
    async with Serving(authority.server_tls()) as server:
        pool = Pool(Origin.parse(url(server)), authority.client_tls(), ClientLimits(), SystemClock())
        connection = await pool.connect()
        connection.close()
        connection.close()
        connection.abort()
        for _ in range(3):  # too few turns for an orderly shutdown
            await SystemClock().sleep(0)
        assert connection.is_lost


async def test_certificate_files_and_host_names(authority, tmp_path: Path):
    pair = authority.issue("files")
    (tmp_path / "c.pem").write_bytes(pair.cert)
    (tmp_path / "c.key").write_bytes(pair.key)
    tls = ClientTLS(ca_file=authority.ca_file, cert_file=str(tmp_path / "c.pem"), key_file=str(tmp_path / "c.key"))
    async with Serving(authority.server_tls()) as server:
        assert (await ask(server, tls, "localhost")).body == b"files "


async def test_foreign_client_certificate_is_refused_and_disturbs_nobody(authority, tmp_path):
    stranger = type(authority)(tmp_path, "stranger").issue("jane")
    async with Serving(authority.server_tls()) as server:
        with pytest.raises(TransportError):
            await ask(server, authority.client_tls(stranger))
        assert (await ask(server, authority.client_tls())).status == 200
        await until(lambda: server.stats.handshake_failures == 1)


@pytest.mark.slow
async def test_client_checks_the_server(authority, tmp_path):
    stranger = type(authority)(tmp_path, "stranger")
    async with Serving(authority.server_tls()) as server:
        with pytest.raises(TransportError, match="CERTIFICATE_VERIFY_FAILED") as caught:
            await ask(server, stranger.client_tls())
        assert not caught.value.sent
        with pytest.raises(TransportError, match="CERTIFICATE_VERIFY_FAILED"):
            await ask(server, ClientTLS(ca_file=authority.ca_file, server_name="elsewhere.example"))
        assert (await ask(server, ClientTLS(insecure=True))).status == 200
        assert (await ask(server, ClientTLS(ca_file=authority.ca_file, server_name="localhost"))).status == 200


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", b"\x16\x03\x01\x02\x00garbage" * 50, b"\x00" * 100]
)
async def test_garbage_instead_of_a_handshake(authority, data):
    async with Serving(authority.server_tls()) as server:
        reader, writer = await asyncio.open_connection(*server.addresses[0])
        writer.write(data)
        async with asyncio.timeout(5):
            answer = await reader.read()
        assert b"HTTP" not in answer
        writer.close()
        assert (await ask(server, authority.client_tls())).status == 200
        await until(lambda: server.stats.handshake_failures == 1)
        assert server.stats.requests == 1


@pytest.mark.slow
@ignoring_stalls
async def test_slow_handshakes_end_and_hold_their_place_until_then(authority):
    limits = Limits(handshake_seconds=1.5, connections=2)
    async with Serving(authority.server_tls(), limits) as server:
        writers = [(await asyncio.open_connection(*server.addresses[0]))[1] for _ in range(2)]
        with pytest.raises(TransportError):
            await ask(server, authority.client_tls())
        assert server.stats.refused == 1
        await until(lambda: server.stats.handshake_failures == 2)
        assert (await ask(server, authority.client_tls())).status == 200
        for writer in writers:
            writer.close()


async def test_peer_that_leaves_in_the_handshake(authority):
    async with Serving(authority.server_tls()) as server:
        for _ in range(5):
            _, writer = await asyncio.open_connection(*server.addresses[0])
            writer.transport.abort()
        await until(lambda: server.stats.handshake_failures == 5)
        assert (await ask(server, authority.client_tls())).status == 200


@ignoring_stalls
async def test_stop_with_a_handshake_under_way(authority):
    async with Serving(authority.server_tls()) as server:
        _, writer = await asyncio.open_connection(*server.addresses[0])
        await SystemClock().sleep(0.05)
        async with asyncio.timeout(3):
            await server.stop()
        writer.close()


@pytest.mark.slow
async def test_certificates_are_reloaded_without_dropping_connections(authority, caplog):
    authority.write_server("moving", "before")
    tls = authority.server_tls("moving")
    async with Serving(tls) as server:
        kept = HttpClient(url(server), authority.client_tls())
        await kept.request("GET", "/")

        def shown() -> str:
            pem = ssl.get_server_certificate(server.addresses[0])
            subject = x509.load_pem_x509_certificate(pem.encode()).subject
            return subject.rfc4514_string()

        assert await asyncio.to_thread(shown) == "CN=before"
        authority.write_server("moving", "after")
        assert await asyncio.to_thread(shown) == "CN=after"
        Path(tls.cert_file).write_text("broken")
        assert await asyncio.to_thread(shown) == "CN=after"
        assert "the old one stays in use" in caplog.text
        shutil.copy(authority.server_tls().cert_file, tls.cert_file)
        shutil.copy(authority.server_tls().key_file, tls.key_file)
        assert await asyncio.to_thread(shown) == "CN=server"
        accepted = server.stats.accepted
        await kept.request("GET", "/")
        assert server.stats.accepted == accepted
        await kept.close()


def test_identity_names(authority):
    pair = authority.issue(
        "web", ("a", "b"), (x509.DNSName("web.example"), x509.UniformResourceIdentifier("spiffe://td/ns/x"))
    )
    der = x509.load_pem_x509_certificate(pair.cert).public_bytes(Encoding.DER)
    identity = identity_of(der)
    assert identity.common_name == "web"
    assert identity.organizations == ("a", "b")
    assert identity.dns_names == ("web.example",)
    assert identity.uris == ("spiffe://td/ns/x",)
    assert identity.der == der
    assert identity_of(bytes(der)) is identity


def test_key_material_leaves_no_file_behind(authority, tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    authority.client_tls(authority.issue("x")).context()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
async def test_both_sides_know_each_other_by_spiffe_ids(authority, tmp_path):
    here, there, other = (f"spiffe://example.org/{name}" for name in ("client", "server", "other"))
    pair = authority.issue("workload", names=(x509.UniformResourceIdentifier(there),))
    (tmp_path / "s.pem").write_bytes(pair.cert + pair.key)
    mine = authority.client_tls(authority.issue("workload", names=(x509.UniformResourceIdentifier(here),)))

    async def names(request) -> Response:
        return Response(200, [], " ".join(request.peer.identity.uris).encode())

    file = str(tmp_path / "s.pem")
    serving = Serving(ServerTLS(file, file, authority.ca_file))
    serving.server = HttpServer(names, [TCPListener(tls=ServerTLS(file, file, authority.ca_file))])
    async with serving as server:
        for http2 in (False, True):
            client = HttpClient(url(server), replace(mine, server_uri=there), http2=http2)
            assert (await client.request("GET", "/")).body.decode() == here
            await client.close()
            for tls in (replace(mine, server_uri=other), mine):
                client = HttpClient(url(server), tls, http2=http2)
                with pytest.raises(TransportError, match=f"want {other}|CERTIFICATE_VERIFY_FAILED") as caught:
                    await client.request("GET", "/")
                assert not caught.value.sent
                await client.close()
        assert server.stats.requests == 2


def test_a_client_certificate_without_alternative_names_has_none() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "admin")])
    now = dt.datetime.now(dt.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now)
        .not_valid_after(now + dt.timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    identity = identity_of(certificate.public_bytes(Encoding.DER))
    assert (identity.common_name, identity.dns_names, identity.uris) == ("admin", (), ())


def test_a_client_that_verifies_nothing_loads_no_authorities():
    assert ClientTLS(insecure=True).context().get_ca_certs() == []
