"""A local mesh whose sidecars get the configuration for captured traffic, without needing root.

Nothing is redirected. A caller states its original destination to ``virtualOutbound`` in a PROXY protocol header, and
``virtualInbound`` binds its pod's ports itself. Every address is on loopback, and belongs to a server of the mesh.

``virtualOutbound`` listens on a Unix socket. On a TCP socket, a host that tracks connections (any with a NAT rule)
reports the listener's own address as the original destination, and Envoy prefers that to the header's.
"""

import asyncio
import contextlib
import json
import re
import ssl
from typing import NamedTuple

from sextant._systems.mesh.ca.identity import Identity
from sextant._systems.mesh.generate.envoy import address, listener_filter, static_cluster
from sextant._systems.mesh.inject.bootstrap import bootstrap
from sextant._systems.mesh.model.patches import Patch
from sextant._tools.testkit.mesh import LocalMesh
from sextant._tools.testkit.ports import free_port
from tests.support.meshes import ENVOY

PROTOCOLS = ("http", "tcp", "tls", "auto")
SERVERS = {"one": "127.0.3.1", "two": "127.0.3.2", "three": "127.0.3.3", "cluster-ip": "127.0.3.4", "app": "127.0.3.5"}
"""The servers without a sidecar. Each answers anything on all ports with its name. ``app`` is behind the sidecars."""
PODS = {"client": ("default", "127.0.0.1"), "web": ("shop", "127.0.4.2")}
"""The namespace and address of each pod. Connections on loopback come from the address of ``client``."""


class Outcome(NamedTuple):
    """The server that a connection reached, if any, and the HTTP status, if there was one."""

    server: str
    status: int


def client_hello(server_name):
    outgoing = ssl.MemoryBIO()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["http/1.1"])
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=server_name).do_handshake()
    return outgoing.read()


class _Uncaptured(Patch):
    def __init__(self, ports, outbound):
        self._ports, self._outbound = ports, outbound

    def listener(self, proxy, listener):
        if listener["name"] == "virtualOutbound":
            listener["address"] = address(f"unix://{self._outbound(proxy.name)}", 0)
            listener["listener_filters"] = [listener_filter("filters.listener.proxy_protocol.v3.ProxyProtocol")]
        elif listener["name"] == "virtualInbound":
            first, *others = (address(PODS[proxy.name][1], port) for port in self._ports.values())
            listener |= {"address": first, "additional_addresses": [{"address": other} for other in others]}

    def cluster(self, proxy, cluster):
        if cluster["name"].lower().startswith("inbound"):
            del cluster["lb_policy"], cluster["type"]
            cluster |= static_cluster(cluster["name"], SERVERS["app"], self._ports["http"])


class CapturedMesh(LocalMesh):
    """Two pods with sidecars, and the Service ``web.shop``. ``ports`` has a port for each of ``PROTOCOLS``."""

    def __init__(self):
        self.ports = {protocol: free_port() for protocol in PROTOCOLS}
        super().__init__(patches=[_Uncaptured(self.ports, self._outbound)])

    def _outbound(self, pod):
        return self._directory / f"{pod}-outbound"

    async def __aenter__(self):
        await super().__aenter__()
        for name, host in SERVERS.items():
            for port in self.ports.values():
                server = await asyncio.start_server(lambda *ends, name=name: _answer(name, *ends), host, port)
                self._stack.callback(server.close)
        ports = [{"name": name, "port": port} for name, port in self.ports.items()]
        spec = {"selector": {"app": "web"}, "clusterIP": SERVERS["cluster-ip"], "ports": ports}
        self._add("Service", "web", {"namespace": "shop"}, spec=spec)
        endpoints = [{"addresses": [PODS["web"][1]], "targetRef": {"kind": "Pod", "name": "web"}}]
        labels = {"kubernetes.io/service-name": "web"}
        self._add("EndpointSlice", "web", {"namespace": "shop", "labels": labels}, endpoints=endpoints, ports=ports)
        for pod in PODS:
            await self._start_pod(pod)
        await self.settle()
        return self

    async def _start_pod(self, pod):
        namespace, host = PODS[pod]
        meta = {"namespace": namespace, "labels": {"app": pod, "security.istio.io/tlsMode": "istio"}}
        proxy = {"name": "istio-proxy", "env": [{"name": "ISTIO_META_ROLE", "value": pod}]}
        spec = {"serviceAccountName": pod, "nodeName": f"node-of-{pod}", "containers": [proxy]}
        self._add("Pod", pod, meta, spec=spec, status={"podIP": host})
        self._tokens.known[pod] = Identity(namespace, pod, pod)
        node = {"id": f"sidecar~{host}~{pod}.{namespace}~{namespace}.svc.cluster.local", "cluster": pod}
        admin = address(f"unix://{self._directory / pod}", 0)
        document = json.dumps(bootstrap(node, f"127.0.0.1:{self.addresses['xds'][1]}", admin, token=pod))
        flags = ("--disable-hot-restart", "--concurrency", "1", "--drain-time-s", "0", "--log-level", "error")
        self._proxies[pod] = await asyncio.create_subprocess_exec(ENVOY, "--config-yaml", document, *flags)

    async def replace_pod(self, pod):
        self._add("Pod", pod["metadata"]["name"], pod["metadata"], spec=pod["spec"], status=pod["status"])
        await self.settle()

    async def dial(self, host, port, payload, source="client"):
        """Send ``payload`` from a pod's application to an address of ``SERVERS`` or ``PODS``."""
        assert host in (*SERVERS.values(), *(pod[1] for pod in PODS.values()))
        assert port in self.ports.values()
        reader, writer = await asyncio.open_unix_connection(self._outbound(source))
        writer.write(f"PROXY TCP4 {PODS[source][1]} {host} 40000 {port}\r\n".encode() + payload)
        try:
            head = await reader.read(65536)  # an answer, or the start of a TLS handshake
        except ConnectionResetError:
            head = b""
        finally:
            writer.close()
        server, status = re.search(rb"x-server: (\S+)", head), re.match(rb"HTTP/1.1 (\d+)", head)
        return Outcome(server[1].decode() if server else "", int(status[1]) if status else 0)

    async def request(self, host, name, path="/", headers=None, *, port="http", method="GET", source="client"):
        """Send an HTTP request for the host ``name`` to the address ``host``."""
        fields = "".join(f"{key}: {value}\r\n" for key, value in {"host": name, **(headers or {})}.items())
        return await self.dial(host, self.ports[port], f"{method} {path} HTTP/1.1\r\n{fields}\r\n".encode(), source)


async def _answer(name, reader, writer):
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        if await reader.read(65536):
            writer.write(
                f"HTTP/1.1 200 OK\r\nx-server: {name}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".encode()
            )
            await reader.read()
