"""Approved certificate requests are signed, each signer for what it stands for."""

import base64
import ipaddress

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.controllers.certificates import SIGNERS
from sextant._tools.simulation.cluster import Cluster

pytestmark = pytest.mark.slow

NODE = ("system:node:n", ("system:nodes",))
PLAIN = {"digital signature", "key encipherment"}


def asked(name, organizations=(), names=()):
    key = ec.generate_private_key(ec.SECP256R1())
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, one) for one in organizations]
    subject = x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(key, hashes.SHA256())


ADDRESS = x509.IPAddress(ipaddress.ip_address("10.0.0.1"))


@pytest.mark.parametrize(
    ("signer", "wanted", "usages", "refusal"),
    [
        ("kube-apiserver-client", asked("bob"), {"client auth"}, ""),
        ("kube-apiserver-client", asked("bob"), PLAIN, "missing required usage for client certificate: client auth"),
        ("kube-apiserver-client", asked("b"), {"server auth"}, "invalid usage for client certificate: server auth"),
        ("kube-apiserver-client-kubelet", asked(*NODE), {"digital signature", "client auth"}, ""),
        ("kube-apiserver-client-kubelet", asked("n"), PLAIN, "subject organization is not system:nodes"),
        ("kube-apiserver-client-kubelet", asked(*NODE, [ADDRESS]), PLAIN, "subjectAltNames are not allowed"),
        ("kubelet-serving", asked(*NODE, [ADDRESS]), {*PLAIN, "server auth"}, ""),
        ("kubelet-serving", asked(*NODE), {*PLAIN, "server auth"}, "DNS or IP subjectAltName is required"),
    ],
)
def test_what_a_signer_stands_for(signer, wanted, usages, refusal):
    assert SIGNERS[f"kubernetes.io/{signer}"](wanted, usages) == refusal


async def test_an_approved_request_gets_a_certificate_that_the_server_knows():
    wanted = asked("bob", ["devs"]).public_bytes(serialization.Encoding.PEM)
    spec = {
        "request": base64.b64encode(wanted).decode(),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
        "expirationSeconds": 3600,
    }
    async with Cluster() as cluster:
        client = cluster.client()
        made = await client.create(r.CERTIFICATESIGNINGREQUESTS, {"metadata": {"name": "bob"}, "spec": spec})
        made["status"] = {"conditions": [{"type": "Approved", "status": "True", "reason": "r", "message": "m"}]}
        await client.update(r.CERTIFICATESIGNINGREQUESTS, made, subresource="approval")
        clock = SystemClock()
        for _ in range(500):
            found = await client.get(r.CERTIFICATESIGNINGREQUESTS, "bob")
            if found["status"].get("certificate"):
                break
            await clock.sleep(0.02)
        certificate = x509.load_pem_x509_certificate(base64.b64decode(found["status"]["certificate"]))
        with pytest.raises(StatusError):
            await client.create(r.CERTIFICATESIGNINGREQUESTS, {"metadata": {"name": "no"}, "spec": {"request": "eA=="}})
    assert certificate.subject.rfc4514_string() == "CN=bob,O=devs"
    life = certificate.not_valid_after_utc - certificate.not_valid_before_utc
    assert life.total_seconds() == 3600 + 300
    usage = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usage) == [ExtendedKeyUsageOID.CLIENT_AUTH]


async def test_extension_servers_learn_whom_to_believe():
    async with Cluster() as cluster:
        found = await cluster.client().get(r.CONFIGMAPS, "extension-apiserver-authentication", "kube-system")
    data = found["data"]
    assert "BEGIN CERTIFICATE" in data["requestheader-client-ca-file"] != data["client-ca-file"]
    assert data["requestheader-username-headers"] == '["X-Remote-User"]'


async def test_a_token_secret_is_filled_and_goes_with_its_account():
    async with Cluster() as cluster:
        client = cluster.client()
        await client.create(r.SERVICEACCOUNTS, {"metadata": {"name": "robot"}}, "default")
        metadata = {"name": "robot-token", "annotations": {"kubernetes.io/service-account.name": "robot"}}
        body = {"metadata": metadata, "type": "kubernetes.io/service-account-token"}
        await client.create(r.SECRETS, body, "default")
        clock, data = SystemClock(), {}
        while not data:
            await clock.sleep(0.02)
            data = (await client.get(r.SECRETS, "robot-token", "default")).get("data") or {}
        assert base64.b64decode(data["namespace"]) == b"default"
        assert b"BEGIN CERTIFICATE" in base64.b64decode(data["ca.crt"])
        review = {"spec": {"token": base64.b64decode(data["token"]).decode()}}
        answer = await client.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", (), review)
        assert answer["status"]["user"]["username"] == "system:serviceaccount:default:robot"
        await client.delete(r.SERVICEACCOUNTS, "robot", "default")
        while (await client.list(r.SECRETS, "default"))["items"]:
            await clock.sleep(0.02)
