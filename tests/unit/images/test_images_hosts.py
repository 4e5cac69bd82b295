"""The servers behind a registry: their certificates and error pages."""

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.hosts import RegistryHost, parse_hosts
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.images.remote.resolver import Credentials, Registry
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI


def test_a_pair_without_a_key_has_it_in_the_certificates_file(tmp_path):
    (host,) = parse_hosts({"client": [["both.pem", ""]]}, tmp_path, RegistryHost("localhost"))
    assert host.client_pairs == ((tmp_path / "both.pem", tmp_path / "both.pem"),)


async def test_the_registrys_authority_counts_for_its_token_server(tmp_path):
    async def answer(_request):
        return Response(204)

    pki = ClusterPKI(tmp_path, SystemClock())
    pki.ensure()
    pair = pki.server()
    server = HttpServer(answer, [TCPListener("127.0.0.1", 0, ServerTLS(str(pair.certificate), str(pair.key)))])
    http = RegistryHttp(RegistryHost("localhost", ca_files=(pki.ca_file,)), SystemClock(), silence=60)
    async with StandaloneHost("tokens") as host:
        await server.start(host)
        try:
            reply = await http.send("GET", f"https://127.0.0.1:{server.addresses[0][1]}/token", [])
            await reply.close()
        finally:
            await http.close()
            await server.stop()
    assert reply.status == 204


async def test_a_long_error_page_does_not_end_a_pull():
    answers = [Response(503, [("retry-after", "0")], bytes(70_000)), Response(body=b"{}")]

    async def answer(_request):
        return answers.pop(0)

    server = HttpServer(answer, [TCPListener("127.0.0.1", 0, None)])
    async with StandaloneHost("registry") as host:
        await server.start(host)
        address = f"127.0.0.1:{server.addresses[0][1]}"
        registry = Registry(address, Credentials(), SystemClock(), plain_http=True)
        try:
            assert (await registry.manifest(parse_reference(f"{address}/app:1"), "1"))[1] == b"{}"
        finally:
            await registry.close()
            await server.stop()
