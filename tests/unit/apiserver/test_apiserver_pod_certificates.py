"""Trust bundles, and certificates that pods ask for."""

import base64
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from sextant._shared.kube.apimachinery.meta import rfc3339

BUNDLES = "/apis/certificates.k8s.io/v1/clustertrustbundles"
REQUESTS = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests"
KEY = ec.generate_private_key(ec.SECP256R1())
NAME = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test")])


def certificate(hours=1, *, is_ca=True, key=KEY):
    begin = datetime.now(UTC).replace(microsecond=0)
    made = x509.CertificateBuilder(NAME, NAME, key.public_key(), 1, begin, begin + timedelta(hours=hours))
    made = made.add_extension(x509.BasicConstraints(is_ca, None), critical=True).sign(KEY, hashes.SHA256())
    return made, made.public_bytes(serialization.Encoding.PEM).decode()


def bundle(name, text, signer=""):
    return {"metadata": {"name": name}, "spec": {"trustBundle": text, **({"signerName": signer} if signer else {})}}


async def test_a_bundle_holds_authorities(api):
    _, text = certificate()
    assert (await api.post(BUNDLES, bundle("plain", text))).status == 201
    assert (await api.post(BUNDLES, bundle("example.com:a:one", text, "example.com/a"))).status == 201
    for name, signer, body, problem in (
        ("a:b", "", text, 'without signer name must not have ":" in its name'),
        ("one", "example.com/a", text, "must be named with prefix example.com:a:"),
        ("x", "", "", "at least one trust anchor must be provided"),
        ("x", "", text + text, "duplicate trust anchor (indices [0 1])"),
        ("x", "", certificate(is_ca=False)[1], "entry 0 does not have the CA bit set"),
        ("x", "", text.replace("CERTIFICATE", "SECRET"), "entry 0 has bad block type: SECRET"),
    ):
        refused = await api.post(BUNDLES, bundle(name, body, signer))
        assert (refused.status, problem in refused.message) == (422, True), refused.message


def request(**spec):
    wanted = x509.CertificateSigningRequestBuilder(NAME).sign(KEY, hashes.SHA256())
    text = base64.b64encode(wanted.public_bytes(serialization.Encoding.DER)).decode()
    names = {"podName": "p", "serviceAccountName": "default", "nodeName": "n"}
    uids = dict.fromkeys(("podUID", "serviceAccountUID", "nodeUID"), "u")
    base = {"signerName": "example.com/a", "maxExpirationSeconds": 86400, "stubPKCS10Request": text}
    return {"metadata": {"name": "r"}, "spec": {**base, **names, **uids, **spec}}


@pytest.mark.parametrize(
    ("spec", "problem"),
    [
        ({"maxExpirationSeconds": 60}, "must be in the range [3600, 7862400]"),
        ({"signerName": "kubernetes.io/a", "maxExpirationSeconds": 90000}, "must be in the range [3600, 86400]"),
        ({"maxExpirationSeconds": None}, "must be set"),
        ({"stubPKCS10Request": "AAAA"}, "must be a valid PKCS#10 CSR"),
        ({"podUID": ""}, "must not be empty"),
    ],
)
async def test_requests_that_no_signer_could_answer(api, spec, problem):
    refused = await api.post(REQUESTS, request(**spec))
    assert (refused.status, problem in refused.message) == (422, True), refused.message


def issued(made, text):
    begin, end = made.not_valid_before_utc.timestamp(), made.not_valid_after_utc.timestamp()
    condition = {"type": "Issued", "status": "True", "reason": "R", "message": "", "lastTransitionTime": rfc3339(begin)}
    times = {"notBefore": rfc3339(begin), "notAfter": rfc3339(end), "beginRefreshAt": rfc3339(begin + 900)}
    return {"status": {"certificateChain": text, **times, "conditions": [condition]}}


async def test_a_request_is_answered_once_and_by_what_it_asked_for(api):
    assert (await api.post(REQUESTS, request())).status == 201
    other = ec.generate_private_key(ec.SECP256R1())
    foreign = await api.patch(f"{REQUESTS}/r/status", issued(*certificate(key=other)))
    assert "leaf certificate was not issued to the requested public key" in foreign.message
    long = await api.patch(f"{REQUESTS}/r/status", issued(*certificate(48)))
    assert "leaf certificate lifetime must be <= spec.maxExpirationSeconds (86400)" in long.message
    assert (await api.patch(f"{REQUESTS}/r/status", issued(*certificate()))).status == 200
    again = await api.patch(f"{REQUESTS}/r/status", issued(*certificate(2)))
    assert "immutable after PodCertificateRequest is issued, denied, or failed" in again.message
