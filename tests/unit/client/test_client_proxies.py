"""A kubeconfig's proxy: the server has a name that only the proxy knows."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace

import pytest

from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import NAMESPACES
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.slow

CONNECT = b"CONNECT api.invalid:443 HTTP/1.1\r\nhost: api.invalid:443\r\nproxy-authorization: Basic dTpw\r\n\r\n"
SOCKS_LOGIN = [(b"\5\2\0\2", b"\5\2"), (b"\1\1u\1p", b"\1\0")]
SOCKS_CONNECT = b"\5\1\0\3\x0bapi.invalid\1\xbb"


async def copy(reader, writer):
    with closing(writer), suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)


@asynccontextmanager
async def through(scheme, dialogue, name="127.0.0.1", setenv=None):
    async def serve(reader, writer):
        for expected, answer in dialogue:
            assert await reader.readexactly(len(expected)) == expected
            writer.write(answer)
        far_reader, far_writer = await asyncio.open_connection(*cluster.address)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async with (
        Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster,
        asyncio.TaskGroup() as group,
        await asyncio.start_server(lambda *ends: group.create_task(serve(*ends)), "127.0.0.1") as proxy,
    ):
        url = f"{scheme}://u:p@127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        if setenv:
            setenv("HTTPS_PROXY", url)
            url = ""
        config = load_file(cluster.kubeconfig).client_config()
        client = connect(replace(config, server="https://api.invalid", server_name=name, proxy_url=url))
        try:
            yield client
        finally:
            await client.close()


@pytest.mark.parametrize(
    ("scheme", "dialogue"),
    [
        ("http", [(CONNECT, b"HTTP/1.1 200 OK\r\n\r\n")]),
        ("socks5", [*SOCKS_LOGIN, (SOCKS_CONNECT, b"\5\0\0\1" + bytes(6))]),
    ],
)
async def test_requests_go_through_the_proxy(scheme, dialogue):
    async with through(scheme, dialogue) as client:
        assert (await client.get(NAMESPACES, "default"))["status"]["phase"] == "Active"


@pytest.mark.parametrize(
    ("scheme", "dialogue", "said"),
    [
        ("http", [(CONNECT, b"HTTP/1.1 407 Who\r\n\r\n")], "407 Who"),
        ("http", [(CONNECT, b"HTTP/1.1 200 OK\r\n\r\n")], "not valid for 'other'"),
        ("socks5", [*SOCKS_LOGIN, (SOCKS_CONNECT, b"\5\4\0\1" + bytes(6))], "host unreachable"),
    ],
)
async def test_refusals_and_wrong_servers_are_reported(scheme, dialogue, said):
    async with through(scheme, dialogue, "other") as client:
        with pytest.raises(TransportError, match=said):
            await client.get(NAMESPACES, "default")


async def test_the_environment_names_the_proxy(monkeypatch):
    for name in ("https_proxy", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    async with through("http", [(CONNECT, b"HTTP/1.1 200 OK\r\n\r\n")], setenv=monkeypatch.setenv) as client:
        assert await client.get(NAMESPACES, "default")
