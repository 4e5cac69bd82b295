"""The stand-in for cert-manager. The tests share one cluster, in which each has its own namespace."""

import asyncio
import base64
import itertools

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, SECRETS
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import ServerConfig
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.simulation.cert_manager.api import CERTIFICATES, ISSUERS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes
from sextant._tools.testkit.background import BackgroundCluster
from sextant._tools.testkit.envtest import control_plane
from sextant._tools.testkit.envtest.interference import Interference
from sextant._tools.testkit.manifests import apply_object
from sextant._tools.testkit.options import SessionOptions
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.report import summarize
from tests.support.waits import until

pytestmark = pytest.mark.ci
NUMBERS = itertools.count()
DAY = 86400
SELF_SIGNED = {"selfSigned": {}}


def resource(kind, name, spec, namespace="default"):
    metadata = {"name": name} if kind == "ClusterIssuer" else {"name": name, "namespace": namespace}
    return {"apiVersion": "cert-manager.io/v1", "kind": kind, "metadata": metadata, "spec": spec}


def certificate_spec(name, **fields):
    defaults = {"secretName": name, "issuerRef": {"name": "self"}, "dnsNames": ["web.example.com"]}
    return defaults | {"privateKey": {"algorithm": "ECDSA"}} | fields


def real_definition():
    """Return a CRD of Certificates that differs from the stand-in's, as cert-manager's own does."""
    anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    schema = {"openAPIV3Schema": anything | {"description": "the real one"}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    names = {"kind": "Certificate", "plural": "certificates", "shortNames": ["real"]}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "certificates.cert-manager.io"},
        "spec": {"group": "cert-manager.io", "scope": "Namespaced", "names": names, "versions": [version]},
    }


class Namespace:
    """A namespace with the self-signed Issuer "self". Each change waits until the cluster has settled."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        self.apply("Issuer", "self", SELF_SIGNED)

    def apply(self, kind, name, spec):
        self.cluster.apply(resource(kind, name, spec, self.name))
        self.cluster.settle()

    def certificate(self, name="web", **fields):
        self.apply("Certificate", name, certificate_spec(name, **fields))

    def call(self, method, plural, name="web", body=None):
        root = "/api/v1" if plural == "secrets" else "/apis/cert-manager.io/v1"
        found = self.cluster.call(method, f"{root}/namespaces/{self.name}/{plural}/{name}", body)
        self.cluster.settle()
        return found

    def ready(self, plural="certificates", name="web"):
        obj = self.call("GET", plural, name)
        (condition,) = obj["status"]["conditions"]
        assert (condition["type"], condition["observedGeneration"]) == ("Ready", obj["metadata"]["generation"])
        return condition["status"], condition["message"]

    def pem(self, key, name="web"):
        return base64.b64decode(self.call("GET", "secrets", name)["data"][key])

    def chain(self, name="web"):
        return x509.load_pem_x509_certificates(self.pem("tls.crt", name))

    def warnings(self):
        events = self.cluster.call("GET", f"/api/v1/namespaces/{self.name}/events")["items"]
        return "\n".join(event["message"] for event in events if event["type"] == "Warning")

    def revision(self):
        return self.call("GET", "certificates")["status"]["revision"]


@pytest.fixture(scope="module")
def shared():
    with BackgroundCluster(api_only=True, cert_manager=True) as running:
        yield running


@pytest.fixture
def space(shared):
    return Namespace(shared, f"test-{next(NUMBERS)}")


def extension(certificate, kind):
    return certificate.extensions.get_extension_for_class(kind)


def test_the_defaults_are_cert_managers(space):
    space.certificate(privateKey=None)
    (leaf,) = space.chain()
    assert space.ready()[0] == space.ready("issuers", "self")[0] == "True"
    assert space.call("GET", "secrets")["type"] == "kubernetes.io/tls"
    assert space.pem("ca.crt") == space.pem("tls.crt")
    assert b"BEGIN RSA PRIVATE KEY" in space.pem("tls.key")
    assert leaf.public_key().key_size == 2048
    assert leaf.not_valid_after_utc.timestamp() == pytest.approx(space.cluster.now() + 90 * DAY, abs=600)
    assert extension(leaf, x509.SubjectAlternativeName).critical, "it has no subject"
    assert extension(leaf, x509.KeyUsage).value.key_encipherment
    assert not extension(leaf, x509.BasicConstraints).value.ca
    assert space.revision() == 1


def test_the_fields_reach_the_certificate(space):
    space.certificate(
        commonName="web",
        subject={"organizations": ["shop"], "countries": ["DE"], "organizationalUnits": ["it"]},
        ipAddresses=["10.0.0.1"],
        uris=["spiffe://shop/web"],
        emailAddresses=["web@example.com"],
        usages=["signing", "client auth"],
        duration="48h",
        privateKey={"algorithm": "ECDSA", "size": 384, "encoding": "PKCS8"},
    )
    (leaf,) = space.chain()
    names = [str(name.value) for name in extension(leaf, x509.SubjectAlternativeName).value]
    assert names == ["web.example.com", "web@example.com", "10.0.0.1", "spiffe://shop/web"]
    assert leaf.subject.rfc4514_string() == "CN=web,OU=it,O=shop,C=DE"
    assert list(extension(leaf, x509.ExtendedKeyUsage).value) == [x509.ExtendedKeyUsageOID.CLIENT_AUTH]
    assert not extension(leaf, x509.KeyUsage).value.key_encipherment
    assert (leaf.public_key().key_size, leaf.signature_hash_algorithm.name) == (384, "sha384")
    assert leaf.not_valid_after_utc.timestamp() == pytest.approx(space.cluster.now() + 2 * DAY, abs=600)
    assert b"BEGIN PRIVATE KEY" in space.pem("tls.key")
    assert load_pem_private_key(space.pem("tls.key"), None).public_key() == leaf.public_key()


def test_a_chain_of_issuers_is_ready_in_any_order(shared, space):
    space.certificate(issuerRef={"name": "team"})
    assert space.ready() == ("False", f"Issuer {space.name}/team does not exist")
    space.apply("Issuer", "team", {"ca": {"secretName": "team"}})
    assert space.ready("issuers", "team") == ("False", f"Secret {space.name}/team does not exist")
    space.certificate("team", isCA=True, commonName="team", issuerRef={"name": "root", "kind": "ClusterIssuer"})
    space.apply("ClusterIssuer", "root", {"ca": {"secretName": "root"}})
    home = Namespace(shared, "cert-manager")
    home.certificate("root", isCA=True, commonName="root", privateKey={"algorithm": "Ed25519"})
    leaf, team = space.chain()
    leaf.verify_directly_issued_by(team)
    team.verify_directly_issued_by(home.chain("root")[0])
    assert space.pem("ca.crt") == home.pem("tls.crt", "root")
    assert space.ready()[0] == "True"


def test_what_causes_a_new_certificate(space):
    space.certificate(secretTemplate={"labels": {"old": "1"}})
    space.certificate(secretTemplate={"labels": {"new": "1"}}, renewBefore="1h")
    assert space.revision() == 1
    assert set(space.call("GET", "secrets")["metadata"]["labels"]) == {"new", "controller.cert-manager.io/fao"}
    space.apply("Issuer", "other", SELF_SIGNED)
    changes = [
        lambda: space.call("PATCH", "certificates", body={"spec": {"dnsNames": ["new.example.com"]}}),
        lambda: space.call("PATCH", "certificates", body={"spec": {"issuerRef": {"name": "other"}}}),
        lambda: space.call("PATCH", "secrets", body={"data": {"tls.crt": "YQ=="}}),
        lambda: space.call("DELETE", "secrets"),
    ]
    for revision, change in enumerate(changes, 2):
        former_key = space.pem("tls.key")
        change()
        assert space.revision() == revision
        assert space.pem("tls.key") != former_key


def test_a_renewal_in_skipped_time_is_valid_now_and_may_keep_the_key(space):
    space.certificate(duration="3h", privateKey={"algorithm": "ECDSA", "rotationPolicy": "Never"})
    key = space.pem("tls.key")
    space.cluster.advance(6600)
    assert space.revision() == 1
    space.cluster.advance(700)
    assert (space.revision(), space.pem("tls.key")) == (2, key)
    assert space.chain()[0].not_valid_before_utc.timestamp() <= SystemClock().now()
    space.call("PATCH", "certificates", body={"spec": {"privateKey": {"size": 384}}})
    assert "does not match spec.privateKey" in space.ready()[1]


def test_a_placeholder_is_no_key_to_keep(space):
    metadata = {"name": "web", "namespace": space.name}
    space.cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"tls.key": "none"}})
    space.certificate(privateKey={"algorithm": "ECDSA", "rotationPolicy": "Never"})
    assert space.ready()[0] == "True"
    assert b"BEGIN EC PRIVATE KEY" in space.pem("tls.key")


def test_two_certificates_do_not_fight_over_a_secret(space):
    space.certificate()
    space.certificate("second", secretName="web", commonName="second")
    assert space.ready(name="second") == ("False", "The Secret was issued for the Certificate web")
    space.call("DELETE", "certificates")
    assert space.chain()[0].subject.rfc4514_string() == "CN=second"


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"keystores": {"jks": {"create": True}}}, "does not support `keystores`"),
        ({"privateKey": {"bits": 1}}, "`bits` - at `spec.privateKey`"),
        ({"privateKey": {"size": 1024}}, "size 1024"),
        ({"issuerRef": {"name": "a", "group": "awspca.cert-manager.io"}}, "awspca.cert-manager.io"),
        ({"dnsNames": []}, "at least one of commonName"),
        ({"dnsNames": "web"}, "spec.dnsNames"),
        ({"ipAddresses": ["web"]}, "'web'"),
        ({"usages": ["ipsec user"]}, "'ipsec user'"),
        ({"duration": "90d"}, '"90d"'),
        ({"duration": "1h", "renewBefore": "1h"}, "renewBefore"),
        ({"secretName": "Not_A_Name"}, "Not_A_Name"),
    ],
)
def test_a_field_is_refused_by_name(space, fields, named):
    space.certificate(**fields)
    status, message = space.ready()
    assert status == "False"
    assert named in message
    assert not space.call("GET", "secrets", "")["items"]
    space.call("DELETE", "certificates")


def test_an_issuer_that_cannot_sign_says_why_and_so_does_its_certificate(space):
    space.apply("Issuer", "acme", {"acme": {"server": "https://acme.example.com"}})
    space.certificate(issuerRef={"name": "acme"})
    for status, message in (space.ready("issuers", "acme"), space.ready()):
        assert status == "False"
        assert "does not support `acme`" in message
    space.certificate("leaf")
    space.apply("Issuer", "leaf", {"ca": {"secretName": "leaf"}})
    assert space.ready("issuers", "leaf") == ("False", f"Secret {space.name}/leaf: certificate is not a CA")


def test_the_condition_issuing_renews_once(space):
    space.certificate()
    key, status = space.pem("tls.key"), space.call("GET", "certificates")["status"]
    issuing = {"type": "Issuing", "status": "True", "reason": "ManuallyTriggered"}
    space.call("PATCH", "certificates", "web/status", {"status": {"conditions": [*status["conditions"], issuing]}})
    assert (space.revision(), space.ready()[0]) == (2, "True")
    assert space.pem("tls.key") != key


def test_a_certificate_request_fails_unless_it_is_for_an_external_issuer(space):
    space.apply("CertificateRequest", "own", {"issuerRef": {"name": "self"}})
    space.apply("CertificateRequest", "external", {"issuerRef": {"name": "a", "group": "example.com"}})
    approved, ready = space.call("GET", "certificaterequests", "own")["status"]["conditions"]
    assert (approved["type"], approved["status"]) == ("Approved", "True")
    assert (ready["status"], ready["reason"]) == ("False", "Failed")
    assert "status" not in space.call("GET", "certificaterequests", "external")
    assert "does not sign CertificateRequests" in space.warnings()
    assert "does not approve CertificateRequests" in space.warnings()


@pytest.mark.parametrize("claims", [{}, {"username": "alice", "groups": ["admins"]}])
def test_the_requester_is_who_creates_the_request(space, claims):
    space.apply("CertificateRequest", "own", {"issuerRef": {"name": "self"}} | claims)
    spec = space.call("GET", "certificaterequests", "own")["spec"]
    assert spec.get("username") not in (None, "alice")
    assert "system:masters" in spec["groups"]


def annotated(space, kind, spec, settings):
    group = "gateway.networking.k8s.io" if kind == "Gateway" else "networking.k8s.io"
    annotations = {f"cert-manager.io/{name}": text for name, text in settings.items()}
    metadata = {"name": "front", "namespace": space.name, "annotations": annotations}
    space.cluster.apply({"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata, "spec": spec})
    space.cluster.settle()


def ingress(space, settings, *secrets):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    tls = [{"secretName": name, "hosts": [f"{name}.example.org"]} for name in secrets]
    annotated(space, "Ingress", {"defaultBackend": backend, "tls": tls}, {"private-key-algorithm": "ECDSA"} | settings)


def test_an_annotated_ingress_gets_its_certificates(space):
    space.certificate("mine")
    ingress(space, {"issuer": "self", "common-name": "shop"}, "web", "old", "mine")
    (leaf,) = space.chain()
    assert (leaf.subject.rfc4514_string(), leaf.public_key().key_size) == ("CN=shop", 256)
    assert extension(leaf, x509.SubjectAlternativeName).value[0].value == "web.example.org"
    assert space.call("GET", "certificates", "mine")["spec"] == certificate_spec("mine")
    ingress(space, {"cluster-issuer": "absent"}, "web")
    assert [one["metadata"]["name"] for one in space.call("GET", "certificates", "")["items"]] == ["mine", "web"]
    assert space.ready() == ("False", "ClusterIssuer absent does not exist")


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"subject-countries": "DE"}, "does not support the annotation cert-manager.io/subject-countries"),
        ({"cluster-issuer": "a"}, "both cert-manager.io/cluster-issuer and cert-manager.io/issuer"),
        ({"private-key-size": "big"}, "'big' is not a number"),
        ({"issuer": ""}, "the issuer's name is empty"),
    ],
)
def test_an_annotation_is_refused_by_name(space, settings, named):
    ingress(space, {"issuer": "self"} | settings, "web")
    assert named in space.warnings()
    assert not space.call("GET", "certificates", "")["items"]


def test_an_ingress_that_names_a_secret_twice_gets_no_certificate(space):
    ingress(space, {"issuer": "self"}, "web", "web", "other")
    assert "must only appear in a single TLS entry" in space.warnings()
    assert not space.call("GET", "certificates", "")["items"]


def test_a_tls_entry_that_loses_its_hosts_keeps_its_certificate(space):
    ingress(space, {"issuer": "self"}, "web")
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    annotated(space, "Ingress", {"defaultBackend": backend, "tls": [{"secretName": "web"}]}, {"issuer": "self"})
    assert space.call("GET", "certificates")["spec"]["dnsNames"] == ["web.example.org"]


def test_an_annotated_gateway_gets_a_certificate_for_all_listeners_of_a_secret(shared, space):
    definition = real_definition()
    approval = {"api-approved.kubernetes.io": "https://github.com/kubernetes-sigs/gateway-api"}
    definition["metadata"] = {"name": "gateways.gateway.networking.k8s.io", "annotations": approval}
    definition["spec"] |= {"group": "gateway.networking.k8s.io", "names": {"kind": "Gateway", "plural": "gateways"}}
    shared.apply(definition)
    https = {"protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "web"}]}}
    listeners = [{"protocol": "HTTP"}, https, https | {"hostname": "a.example"}, https | {"hostname": "b.example"}]
    references = [{"name": "web"}, {"name": "foreign", "namespace": "other"}]
    listeners.append(https | {"hostname": "c.example", "tls": {"certificateRefs": references}})
    annotated(space, "Gateway", {"listeners": listeners}, {"issuer": "self", "private-key-algorithm": "ECDSA"})
    names = extension(space.chain()[0], x509.SubjectAlternativeName).value
    assert [name.value for name in names] == ["a.example", "b.example"]
    assert all(f"Skipped spec.listeners[{number}]" in space.warnings() for number in (1, 4))


def injectable(kind, group, annotations):
    """Return an object of this kind, and the function that reads its caBundle."""
    service = {"namespace": "default", "name": "absent"}
    obj = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind}
    if kind == "APIService":
        spec = {"group": group, "version": "v1", "service": service, "groupPriorityMinimum": 1, "versionPriority": 1}
        obj |= {"apiVersion": "apiregistration.k8s.io/v1", "spec": spec}
        name, holder = f"v1.{group}", lambda live: live["spec"]
    elif kind == "CustomResourceDefinition":
        obj = real_definition()
        webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}}
        obj["spec"] |= {"group": group, "conversion": {"strategy": "Webhook", "webhook": webhook}}
        obj["spec"]["names"] = {"kind": "Thing", "plural": "things"}
        name, holder = f"things.{group}", lambda live: live["spec"]["conversion"]["webhook"]["clientConfig"]
    else:
        hook = {"admissionReviewVersions": ["v1"], "sideEffects": "None", "clientConfig": {"service": service}}
        obj["webhooks"] = [hook | {"name": f"{letter}.{group}"} for letter in "ab"]
        name, holder = group, lambda live: live["webhooks"][1]["clientConfig"]

    def bundle(cluster):
        cluster.settle()
        live = cluster.call("GET", f"/apis/{obj['apiVersion']}/{kind.lower()}s/{name}")
        return base64.b64decode(holder(live).get("caBundle", ""))

    return obj | {"metadata": {"name": name, "annotations": annotations}}, bundle


@pytest.mark.parametrize(
    "kind", ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration", "CustomResourceDefinition", "APIService"]
)
def test_a_certificates_ca_is_injected_and_the_former_one_stays(shared, space, kind):
    obj, bundle = injectable(kind, f"{space.name}.example.com", {"cert-manager.io/inject-ca-from": f"{space.name}/web"})
    shared.apply(obj)
    space.certificate()
    first = space.pem("ca.crt")
    assert bundle(shared) == first
    space.call("DELETE", "secrets")
    assert bundle(shared) == first + space.pem("ca.crt")


def test_a_secret_must_allow_injection(shared, space):
    annotations = {"cert-manager.io/inject-ca-from-secret": f"{space.name}/web"}
    obj, bundle = injectable("ValidatingWebhookConfiguration", f"{space.name}.example.com", annotations)
    space.certificate()
    shared.apply(obj)
    assert not bundle(shared)
    shared.advance(15)
    messages = [event["message"] for event in shared.call("GET", "/api/v1/events")["items"]]
    assert any(f"{space.name}/web lacks the annotation" in message for message in messages)
    space.certificate(secretTemplate={"annotations": {"cert-manager.io/allow-direct-injection": "true"}})
    assert bundle(shared) == space.pem("ca.crt")


def test_the_api_servers_ca_is_injected(shared):
    annotations = {"cert-manager.io/inject-apiserver-ca": "true"}
    obj, bundle = injectable("ValidatingWebhookConfiguration", "own.example.com", annotations)
    shared.apply(obj)
    assert bundle(shared)
    assert base64.b64encode(bundle(shared)).decode() in shared.kubeconfig.read_text()


@pytest.mark.parametrize("verb", ["create", "apply"])
async def test_the_real_definition_replaces_ours(verb):
    async with Cluster(ClusterOptions.api_only(cert_manager=True)) as cluster:
        client = cluster.client()
        await client.create(CERTIFICATES, resource("Certificate", "web", certificate_spec("web")))
        if verb == "create":
            live = await client.create(CUSTOMRESOURCEDEFINITIONS, real_definition())
        else:
            live = await client.apply(CUSTOMRESOURCEDEFINITIONS, real_definition(), field_manager="user")
        assert live["spec"]["versions"] == real_definition()["spec"]["versions"]
        with pytest.raises(StatusError, match="already exists"):
            await client.create(CUSTOMRESOURCEDEFINITIONS, real_definition())
        await client.create(ISSUERS, resource("Issuer", "self", SELF_SIGNED))
        async with InformerFactory(client) as informers:
            secrets = informers.informer(SECRETS)
            await until(lambda: secrets.store.get("default/web"))


@pytest.mark.long
async def test_an_envtest_cluster_issues_certificates_too(tmp_path):
    config = ServerConfig(ApiServerConfig([TCPListener("127.0.0.1", free_port())]), FeaturesConfig(authorization=False))
    options = SessionOptions(api_only=True, nodes=(), controllers=(), cert_manager=True)
    (tmp_path / "control").mkdir()
    cluster = control_plane._cluster(tmp_path, config, "http://127.0.0.1:1", options, Interference(), asyncio.Event())
    async with cluster as client:
        await client.create(ISSUERS, resource("Issuer", "self", SELF_SIGNED))
        await client.create(CERTIFICATES, resource("Certificate", "web", certificate_spec("web")))
        async with InformerFactory(client) as informers:
            secrets = informers.informer(SECRETS)
            await until(lambda: secrets.store.get("default/web"))


async def test_without_the_option_a_manifest_and_a_waiting_pod_name_it():
    certificate = resource("Certificate", "serving", certificate_spec("web"))
    container = {"name": "web", "image": "web", "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}
    spec = {"containers": [container], "volumes": [{"name": "tls", "secret": {"secretName": "web"}}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec}
    async with Cluster(ClusterOptions(nodes=default_nodes(1))) as cluster:
        client = cluster.client()
        with pytest.raises(UnknownResourceError, match="--cert-manager"):
            await apply_object(client, Discovery(client), certificate, "user")
        for obj in (real_definition(), certificate, pod):
            await apply_object(client, Discovery(client), obj, "user")
        await cluster.advance(60)
        summary = await summarize(client)
    assert "the Certificate serving has not been issued" in summary
    assert "--cert-manager" in summary


@pytest.mark.parametrize(
    ("plural", "usual", "wide"),
    [
        ("certificates", "Ready Secret Age", "Issuer Status"),
        ("certificaterequests", "Approved Denied Ready Issuer Requester Age", "Status"),
        ("issuers", "Ready Age", "Status"),
        ("clusterissuers", "Ready Age", "Status"),
    ],
)
def test_the_columns_are_cert_managers(shared, plural, usual, wide):
    definition = shared.call("GET", CUSTOMRESOURCEDEFINITIONS.path("", f"{plural}.cert-manager.io"))
    columns = definition["spec"]["versions"][0]["additionalPrinterColumns"]
    assert [column["name"] for column in columns if not column.get("priority")] == usual.split()
    assert [column["name"] for column in columns if column.get("priority")] == wide.split()
