"""``pilot-discovery`` as a process on an API server: discovery, identity, webhooks, status, the tools and the page.

With ``SEXTANT_LONG=1`` the tests run on the real kube-apiserver too.
"""

import asyncio
import json
import subprocess
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.mesh.ca.issuer import CREATE_CERTIFICATE, SCHEMA
from sextant._systems.mesh.xds.documents import document_of, message
from sextant._systems.mesh.xds.resources import CLUSTER, SECRET
from sextant._systems.mesh.xds.types import message_class
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import Cluster, Kubectl, needs_kubectl, until
from tests.support.effort import LONG
from tests.support.meshes import obj
from tests.support.peers import find_peer

pytestmark = [*needs_kubectl, pytest.mark.ci, pytest.mark.timeout(300), pytest.mark.xdist_group("mesh-pilot")]
APISERVER = find_peer("kube-apiserver") if LONG else None
DISCOVERY = "envoy.service.discovery.v3"
BROKEN = obj("VirtualService", "hosts: [web], http: [{route: [{destination: {host: web, subset: v9}}]}]")


@dataclass
class Pilot:
    kubectl: Kubectl
    addresses: dict[str, str]
    roots: str

    def tool(self, *words, stdin=None):
        env = {"SEXTANT_MESH_MONITORING_ADDRESS": self.addresses["monitoring"]}
        return self.kubectl.cluster.run(
            [sys.executable, "-m", "sextant", "mesh", *words], stdin=json.dumps(stdin), env=env, timeout=100
        )

    @asynccontextmanager
    async def channel(self, token=None):
        tls = None if token is None else ClientTLS(ca_data=self.roots.encode(), server_name="istiod.istio-system.svc")
        channel = GrpcChannel(
            self.addresses["secureGRPC" if tls else "grpc"],
            tls,
            metadata=[("authorization", f"Bearer {token}")] if token else [],
        )
        try:
            yield channel
        finally:
            await channel.close()

    @asynccontextmanager
    async def subscribed(self, type_url, *names, proxy="app.default", token=None):
        request = {
            "node": {"id": f"sidecar~10.0.0.9~{proxy}~cluster.local"},
            "type_url": type_url,
            "resource_names": names,
        }
        async with (
            self.channel(token) as channel,
            channel.stream(f"/{DISCOVERY}.AggregatedDiscoveryService/StreamAggregatedResources") as call,
        ):
            await call.send(message(f"{DISCOVERY}.DiscoveryRequest", request).SerializeToString())
            yield {
                one["name"]: one
                for one in document_of(
                    message_class(f"{DISCOVERY}.DiscoveryResponse").FromString(await call.receive())
                )["resources"]
            }


@pytest.fixture(scope="module", params=["ours", "original"] if APISERVER else ["ours"])
def cluster(request, tmp_path_factory):
    """One of its own, as definitions and webhooks concern a whole cluster."""
    found, stack = Cluster(tmp_path_factory.mktemp("pilot")), AsyncExitStack()
    if request.param == "ours":
        found.start("--only", "control-plane", "--port", str(free_port()))
        yield found
        found.stop()
        return
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(stack.enter_async_context(started(Commands([APISERVER], SEXTANT.etcd), found.data_dir)))
        until(lambda: Kubectl(found, "default")("create serviceaccount default").code == 0)
        yield found
        runner.run(stack.aclose())


@pytest.fixture(scope="module")
def pilot(cluster, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    addresses, kubectl = (
        {name: f"127.0.0.1:{free_port()}" for name in ("grpc", "secureGRPC", "monitoring", "https")},
        Kubectl(cluster, "default"),
    )
    flags = [
        f"--kubeconfig={cluster.kubeconfig}",
        "--httpAddr=",
        f"--webhookURL=https://{addresses['https']}",
        *(f"--{name}Addr={one}" for name, one in addresses.items()),
    ]
    process = subprocess.Popen(
        [sys.executable, "-m", "sextant", "run", "pilot-discovery", "discovery", *flags], cwd=home
    )
    try:
        kubectl.apply(json.dumps(obj("Service", "ports: [{name: http, port: 80}]", "web")))
        kubectl.ok("wait --for=create configmap/istio-ca-root-cert --timeout=150s", timeout=160)
        yield Pilot(kubectl, addresses, kubectl.get("configmap istio-ca-root-cert")["data"]["root-cert.pem"])
    finally:
        process.terminate()
        process.wait()
    assert (process.returncode, list(home.iterdir())) == (0, [])


def identities(pem):
    names = x509.load_pem_x509_certificate(pem.encode()).extensions.get_extension_for_class(x509.SubjectAlternativeName)
    return [one.value for one in names.value if not isinstance(one, x509.OtherName)]


async def test_a_proxy_gets_the_identity_that_it_proves_and_no_other(pilot):
    token = pilot.kubectl.ok("create token default --audience istio-ca").strip()
    for given, identity in ((token, "spiffe://cluster.local/ns/default/sa/default"), (None, "anonymous.invalid")):
        async with pilot.subscribed(SECRET, "default", token=given) as found:
            assert identities(found["default"]["tls_certificate"]["certificate_chain"]["inline_string"]) == [identity]
    for given, reason in (
        (token, "are not those of"),
        ("", "is required"),
        (pilot.kubectl.ok("create token default").strip(), "audience"),
    ):
        with pytest.raises(GrpcError, match=reason):
            async with pilot.subscribed(SECRET, "default", proxy="app.kube-system", token=given):
                pass


async def test_a_certificate_request_is_signed_once_and_for_the_caller(pilot):
    wish = x509.SubjectAlternativeName([x509.DNSName("istiod.istio-system.svc")])
    csr = (
        x509.CertificateSigningRequestBuilder(x509.Name([]))
        .add_extension(wish, True)
        .sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    )
    request = SCHEMA["Request"].encode({"csr": csr.public_bytes(serialization.Encoding.PEM).decode()})
    async with pilot.channel(pilot.kubectl.ok("create token default --audience istio-ca").strip()) as channel:
        leaf, root = SCHEMA["Response"].decode(await channel.unary(CREATE_CERTIFICATE, request))["cert_chain"]
        assert (identities(leaf), root) == (["spiffe://cluster.local/ns/default/sa/default"], pilot.roots)
        for bad, reason in ((request, "signed before"), (b"", "CSR signing error")):
            with pytest.raises(GrpcError, match=reason):
                await channel.unary(CREATE_CERTIFICATE, bad)


def test_webhooks(pilot):
    invalid = obj("VirtualService", "hosts: [web], http: [{match: [{uri: {regex: '('}}], redirect: {uri: /}}]")
    assert "uri.regex" in pilot.kubectl.fails("create -f -", stdin=json.dumps(invalid))
    for labels, count in (({}, 0), ({"sidecar.istio.io/inject": "true"}, 2)):
        asked = obj("Pod", "serviceAccountName: default, containers: [{name: app, image: app}]", labels=labels)
        pod = pilot.kubectl.ok_json("create -f - --dry-run=server -o json", stdin=json.dumps(asked))
        assert len(pod["spec"].get("initContainers", ())) == count


def test_a_gateway_gets_a_deployment_and_an_address(pilot):
    pilot.kubectl.apply(
        json.dumps(
            obj("KubernetesGateway", "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]")
        )
    )
    pilot.kubectl.ok("wait --for=condition=Programmed gtw/it")
    assert pilot.kubectl.path("gtw/it", "{.status.addresses[0].value}") == pilot.kubectl.path(
        "service/it-istio", "{.spec.clusterIP}"
    )
    assert pilot.kubectl.path("deployment/it-istio", "{.spec.template.spec.containers[*].name}") == "istio-proxy"


def test_a_damaged_trust_bundle_is_restored(pilot):
    pilot.kubectl.ok("patch configmap istio-ca-root-cert -p", json.dumps({"data": {"root-cert.pem": ""}}))
    until(lambda: pilot.kubectl.get("configmap istio-ca-root-cert")["data"]["root-cert.pem"] == pilot.roots, 120)


async def test_the_tools_follow_a_mistake_from_plan_to_status(pilot):
    async with pilot.subscribed(CLUSTER) as found:
        assert "outbound|80||web.default.svc.cluster.local" in found
        status, config, planned = await asyncio.gather(
            *(
                asyncio.to_thread(pilot.tool, *words.split(), stdin=BROKEN)
                for words in ("ps", "pc all app", "plan -f - --diff")
            )
        )
    assert status.lines[1].split()[:3] == ["app.default", "sidecar", "STALE"]
    assert "Route: 80" in config.out
    assert (planned.code, planned.lines[0]) == (3, "change RouteConfiguration 80 in app.default")
    pilot.kubectl.apply(json.dumps(BROKEN))
    assert "web+v9" in until(lambda: pilot.kubectl.path("vs/it", "{.status.conditions[*].message}"))
    assert [one["code"] for one in pilot.tool("analyze", "-o", "json").json if one["level"] != "Info"] == ["IST0101"]
    assert "VirtualService default/it spec.http[0]" in pilot.tool("explain", "http://web/").out
    pilot.kubectl.apply(json.dumps(obj("DestinationRule", "host: web, subsets: [{name: v9}]")))
    until(lambda: not pilot.kubectl.path("vs/it", "{.status.conditions[*].message}"))


async def test_the_webhook_warns_of_a_field_without_effect(pilot):
    rule = obj("DestinationRule", "host: idle.test, trafficPolicy: {loadBalancer: {zoneAwareLbSetting: {}}}", "idle")
    applied = pilot.kubectl("apply --dry-run=server -f -", stdin=json.dumps(rule))
    assert "Warning: spec.trafficPolicy.loadBalancer.zoneAwareLbSetting is not supported" in applied.err


async def test_the_webhook_refuses_a_mesh_config_that_cannot_be_applied(pilot):
    def apply(name):
        metadata, data = {"name": name, "namespace": "istio-system"}, {"mesh": "discoverySelectors: [{}]"}
        manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
        return pilot.kubectl("apply -n istio-system --dry-run=server -f -", stdin=json.dumps(manifest))

    assert "discoverySelectors is not supported" in apply("istio").err
    assert apply("other").code == 0


async def test_a_nack_shows_in_proxy_status_and_as_an_event_on_the_pod(pilot):
    pilot.kubectl.ok("run picky --image=none")
    token = pilot.kubectl.ok("create token default --audience=istio-ca").strip()
    request = {"node": {"id": "sidecar~10.0.0.9~picky.default~cluster.local"}, "type_url": CLUSTER}
    async with (
        pilot.channel(token) as channel,
        channel.stream(f"/{DISCOVERY}.AggregatedDiscoveryService/StreamAggregatedResources") as call,
    ):
        await call.send(message(f"{DISCOVERY}.DiscoveryRequest", request).SerializeToString())
        nonce = message_class(f"{DISCOVERY}.DiscoveryResponse").FromString(await call.receive()).nonce
        request |= {"response_nonce": nonce, "error_detail": {"message": "BlackHoleCluster: not today"}}
        await call.send(message(f"{DISCOVERY}.DiscoveryRequest", request).SerializeToString())
        await call.receive()
        status = await asyncio.to_thread(pilot.tool, "ps")
    assert status.lines[1].split()[:3] == ["picky.default", "sidecar", "ERROR"]
    wanted = "The proxy rejected Cluster BlackHoleCluster: BlackHoleCluster: not today"
    until(lambda: wanted in pilot.kubectl.ok("describe pod picky"))


async def test_the_page_explains_and_keeps_text_as_text(pilot, page):
    await page.goto(f"http://{pilot.addresses['monitoring']}/")
    assert "web.default.svc.cluster.local" in await page.inner_text("#services")
    for url, shown in (("web", "0.0.0.0_80"), ('x://"><b>', '"><b>')):
        await page.get_by_label("URL").fill(url)
        await page.click("form button")
        await page.locator("#explain td", has_text=shown).wait_for()
    assert (await page.request.get(page.url, headers={"host": "rebound.test"})).status == 403
