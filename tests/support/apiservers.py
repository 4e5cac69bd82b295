"""What tests of the API server's extension points share."""

import asyncio
import base64
from contextlib import asynccontextmanager
from typing import NamedTuple

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

CLOCK = SystemClock()


def bare_cluster(controllers=(), **options):
    return Cluster(ClusterOptions(controllers, scheduler=False, **options))


async def eventually(check, *arguments):
    """Repeat until it raises nothing."""
    end = asyncio.get_running_loop().time() + 45
    while asyncio.get_running_loop().time() < end:
        try:
            return await check(*arguments)
        except AssertionError, StatusError:
            await CLOCK.sleep(0.05)
    return await check(*arguments)


class Served(NamedTuple):
    port: int
    authority: bytes

    @property
    def url(self):
        return f"https://127.0.0.1:{self.port}"

    @property
    def bundle(self):
        return base64.b64encode(self.authority).decode()


@asynccontextmanager
async def https_server(directory, handler, client_authority=""):
    """A server on loopback, also under the name of the service default/sea."""
    pki = ClusterPKI(directory / "served", CLOCK)
    pair, clients = pki.server(["sea.default.svc"]), directory / "clients.crt"
    clients.write_text(client_authority)
    tls = ServerTLS(str(pair.certificate), str(pair.key), str(clients) if client_authority else None)
    server = HttpServer(handler, [TCPListener("127.0.0.1", 0, tls)], Limits(drain_seconds=0.1), guard=None)
    async with running({"server": server}):
        yield Served(server.addresses[0][1], pki.ca_bundle())
