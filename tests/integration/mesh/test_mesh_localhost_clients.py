"""Which clients a real Envoy serves under the names that Ingresses get below ``.localhost``."""

import asyncio

from sextant._systems.mesh.model.ingress import LOCALHOST_NAMES_LABEL
from sextant._tools.testkit.mesh import LocalMesh
from tests.support.ingresses import certificate, ingress, ingress_class
from tests.support.meshes import needs_envoy, obj, settings

pytestmark = needs_envoy
BRIDGE, NODE, STRANGER = "127.0.8.1", "127.0.9.1", "127.0.10.1"
ALIASES = ("site.localhost", "site.default.localhost")


async def status(mesh, client, host, header="accept: */*"):
    reader, writer = await asyncio.open_connection(*mesh.addresses["ingressgateway:80"], local_addr=(client, 0))
    writer.write(f"GET / HTTP/1.1\r\nhost: {host}\r\n{header}\r\n\r\n".encode())
    line = await reader.readline()
    writer.close()
    return int(line.split()[1])


async def serve(mesh, address, *manifests, disabled="", **spec):
    labels = {"istio": "ingressgateway", LOCALHOST_NAMES_LABEL: "true"}
    pod = obj("Pod", "serviceAccountName: ingressgateway, nodeName: it", "ingressgateway", labels=labels)
    node = obj("Node", "podCIDRs: [127.0.8.0/24]") | {"status": {"addresses": [{"address": NODE}, {"address": "it"}]}}
    service = obj("Service", "type: LoadBalancer, clusterIP: 10.96.0.9, ports: [{port: 80}]", "istio-ingressgateway")
    service["spec"] |= spec
    service["status"] = {"loadBalancer": {"ingress": [{"ip": address}]}}
    mesh_settings = settings("rootNamespace: default, defaultConfig: {gatewayTopology: {numTrustedProxies: 1}}")
    parts = obj("ConfigMap", name="kube-system/sextant-bundled") | {"data": {"disabled.v1": disabled}}
    await mesh.apply(mesh_settings, parts, ingress_class(), pod, node, service, *manifests)


async def test_a_published_gateway_serves_the_added_names_only_to_the_cluster():
    site = ingress(tls="cert", ssl_redirect="true"), certificate("cert")
    async with LocalMesh() as mesh:
        await mesh.service("other")
        await mesh.gateway()
        await serve(mesh, "10.96.0.9", *site)
        assert await status(mesh, STRANGER, ALIASES[0]) == 200
        await serve(mesh, "192.0.2.1", *site, ingress("named", host="named.default.localhost"))
        for host in ALIASES:
            assert [await status(mesh, client, host) for client in ("127.0.0.1", BRIDGE, NODE)] == [200] * 3
            assert await status(mesh, STRANGER, host) == 403
            assert await status(mesh, STRANGER, host, f"x-forwarded-for: {BRIDGE}") == 403
            assert await status(mesh, BRIDGE, host, f"x-forwarded-for: {STRANGER}") == 403
        assert await status(mesh, STRANGER, "a.test") == 308
        assert await status(mesh, STRANGER, "named.default.localhost") == 200
        await serve(mesh, "192.0.2.1", ingress(allowlist_source_range=f"{NODE},{STRANGER}"))
        assert [await status(mesh, client, ALIASES[0]) for client in (BRIDGE, NODE, STRANGER)] == [403, 200, 403]


async def test_a_client_that_a_node_masquerades_does_not_get_the_added_names():
    far = obj("Node", "podCIDRs: [127.0.11.0/24]", "far") | {"status": {"addresses": [{"address": "127.0.9.2"}]}}
    site = far, ingress(tls="cert", ssl_redirect="true"), certificate("cert")
    clients = {"tunnel": "127.0.11.0", "far node": "127.0.9.2", "far pod": "127.0.11.7", "bridge": BRIDGE}
    node_ports = [{"port": 80, "nodePort": 30080}]

    async def admitted():
        return {name for name, client in clients.items() if await status(mesh, client, ALIASES[0]) == 200}

    async with LocalMesh() as mesh:
        await mesh.service("other")
        await mesh.gateway()
        await serve(mesh, "192.0.2.1", *site)
        assert await admitted() == {"far pod", "bridge"}
        await serve(mesh, "10.96.0.9", *site, ports=node_ports)
        assert await admitted() == {"far pod"}
        await serve(mesh, "10.96.0.9", far, ingress(), ports=node_ports)
        assert await admitted() == {"far pod", "bridge"}
        await serve(mesh, "192.0.2.1", *site, ports=node_ports, externalTrafficPolicy="Local")
        assert await admitted() == set(clients)


async def test_with_another_pod_network_only_the_addresses_of_pods_count():
    far_pod, tunnel = "127.0.12.7", "127.0.11.64"
    far = obj("Node", "podCIDRs: [127.0.11.0/24]", "far")
    pod = obj("Pod", "nodeName: far", "caller") | {"status": {"podIP": far_pod}}
    async with LocalMesh() as mesh:
        await mesh.service("other")
        await mesh.gateway()
        await serve(mesh, "192.0.2.1", far, pod, ingress(), disabled="pod-network")
        clients = (far_pod, NODE, BRIDGE, tunnel)
        assert [await status(mesh, client, ALIASES[0]) for client in clients] == [200, 200, 200, 403]
