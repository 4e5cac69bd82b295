"""The ``healthCheckNodePort`` of a LoadBalancer, answered as kube-proxy does."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.kubernetes.node.services import healthcheck
from sextant._systems.kubernetes.node.services.healthcheck import HealthCheckServers
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

BODY = """{
\t"service": {
\t\t"namespace": "shop",
\t\t"name": "web"
\t},
\t"localEndpoints": %d,
\t"serviceProxyHealthy": %s
}"""


def service(port):
    return {"metadata": {"namespace": "shop", "name": "web"}, "spec": {"healthCheckNodePort": port}}


def endpoint_slice(*endpoints):
    listed = [{"addresses": [ip], "nodeName": node, "conditions": {"ready": ready}} for ip, node, ready in endpoints]
    metadata = {"namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}}
    return {"metadata": metadata, "ports": [{"port": 80}], "endpoints": listed}


async def ask(port):
    """Return the status, the weight and the body of the answer, or None if nothing listens."""
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
    except ConnectionError:
        return None
    try:
        writer.write(b"GET /any/path HTTP/1.1\r\nHost: lb.example\r\nConnection: close\r\n\r\n")
        head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
    except ConnectionError:
        return None
    finally:
        writer.close()
    headers = dict(line.lower().split(": ") for line in head.splitlines()[1:])
    return head[9:12], headers.get("x-load-balancing-endpoint-weight"), body


@pytest.fixture
def proxy():
    return Mock(is_healthy=True, allows=True)


@pytest.fixture
def servers(proxy):
    return HealthCheckServers(proxy.events, "n", lambda _claim: proxy.allows, lambda: proxy.is_healthy, "127.0.0.1")


async def test_it_counts_the_nodes_ready_endpoints_until_the_port_is_refused(servers, proxy):
    port = free_port()
    elsewhere = endpoint_slice(("10.89.0.2", "m", True), ("10.88.0.3", "n", False))
    here = endpoint_slice(("10.88.0.2", "n", True))
    async with StandaloneHost("node") as host:
        servers.sync(host, [service(port), service(None)], [elsewhere])
        await becomes(lambda: ask(port), ("503", "0", BODY % (0, "true")))
        servers.sync(host, [service(port)], [elsewhere, here, here])
        assert await ask(port) == ("200", "1", BODY % (1, "true"))
        proxy.is_healthy = False
        assert await ask(port) == ("503", "1", BODY % (1, "false"))
        proxy.allows = False
        servers.sync(host, [service(port)], [here])

        async def is_closed():
            return await ask(port) is None

        await becomes(is_closed)


async def test_a_port_in_use_is_an_event_and_is_tried_again(servers, proxy, monkeypatch):
    monkeypatch.setattr(healthcheck, "RETRY_SECONDS", 0.01)
    async with StandaloneHost("node") as host:
        with socket.create_server(("127.0.0.1", 0)) as holder:
            port = holder.getsockname()[1]
            servers.sync(host, [service(port)], [])
            await becomes(lambda: proxy.events.warning.called)
        await becomes(lambda: ask(port), ("503", "0", BODY % (0, "true")))
    ((_, reason, message),) = [call.args for call in proxy.events.warning.call_args_list]
    assert reason == "FailedToStartServiceHealthcheck"
    assert message.startswith(f'node n failed to start healthcheck "shop/web" on port {port}: ')
