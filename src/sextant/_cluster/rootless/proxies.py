"""Lets a node in a network namespace of its own pull through a proxy on the machine's loopback."""

from collections.abc import Mapping

from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.reporting import report_warning
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import PROXY_VARIABLES, Route, is_loopback
from sextant._systems.kubernetes.node.net.forwarder import MAX_CONNECTIONS, PortForwarder, SocketMaker


def proxy_forwarders(environment: Mapping[str, str], inside: SocketMaker) -> dict[str, PortForwarder]:
    """Return forwarders that listen in the namespace of ``inside``, at each proxy's own address on IPv4's loopback."""
    urls = (environment.get(name) or environment.get(name.lower(), "") for name in PROXY_VARIABLES)
    forwarders = {}
    for host, port in set(filter(None, map(_loopback_address, urls))):
        forwarder = PortForwarder(host, port, host, port, near=inside, per_peer=MAX_CONNECTIONS)
        try:
            forwarder.listen()
        except OSError as error:
            report_warning(f"pulls cannot reach the proxy at {host}:{port} from the node's network: {error}")
        else:
            forwarders[f"proxy {host}:{port}"] = forwarder
    return forwarders


def _loopback_address(url: str) -> tuple[str, int] | None:
    try:
        proxy = Route.through(url, Origin("", 0, "", "", is_tls=True)).proxy
    except ValueError:  # none is set, or each pull names the fault
        return None
    if proxy is None or not is_loopback(proxy.host):
        return None
    return (LOOPBACK if proxy.host == "localhost" else proxy.host), proxy.port
