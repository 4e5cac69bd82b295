"""Certificates of pods: requested from a signer through the API, taken up when issued, renewed in time."""

import base64
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._systems.kubernetes.node.volumes.certificates import REQUESTS

pytestmark = pytest.mark.slow

World = Any

SIGNER = "signer.example/test"


def issue(request: dict[str, Any], seconds: float) -> str:
    """What a signer makes of a request: a certificate for the key that signed it."""
    proof = x509.load_der_x509_csr(base64.b64decode(request["spec"]["stubPKCS10Request"]))
    assert proof.is_signature_valid
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, request["spec"]["podName"])])
    now = datetime.fromtimestamp(seconds, UTC)
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(proof.public_key())
    builder = builder.serial_number(1).not_valid_before(now).not_valid_after(now + timedelta(days=1))
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


async def requests(world: World) -> list[dict[str, Any]]:
    return list((await world.client.list(REQUESTS, "default"))["items"])


async def answer(world: World, request: dict[str, Any], kind: str, **status: Any) -> None:
    moment = rfc3339(world.clock.now())
    condition = {"type": kind, "status": "True", "reason": "Why", "message": "text", "lastTransitionTime": moment}
    patch = {"status": {"conditions": [condition], **status}}
    await world.client.patch(REQUESTS, request["metadata"]["name"], patch, "default", subresource="status")


async def issued(world: World, request: dict[str, Any], seconds: float) -> None:
    now = world.clock.now()
    times = {"notBefore": rfc3339(now), "beginRefreshAt": rfc3339(now + seconds), "notAfter": rfc3339(now + 86400)}
    await answer(world, request, "Issued", certificateChain=issue(request, now), **times)


def pod_with_certificate(world: World, name: str) -> dict[str, Any]:
    source = {"podCertificate": {"signerName": SIGNER, "keyType": "ECDSAP256", "credentialBundlePath": "bundle"}}
    volume = {"name": "identity", "projected": {"sources": [source]}}
    main = world.container("main", volumeMounts=[{"name": "identity", "mountPath": "/id"}])
    return dict(world.pod_of(name, main, volumes=[volume], serviceAccountName="default"))


async def test_issued_and_renewed(world: World) -> None:
    await world.start()
    made = await world.create(pod_with_certificate(world, "web"))
    (first,) = await world.until(lambda: requests(world))
    assert first["spec"]["podUID"] == made["metadata"]["uid"]
    assert first["metadata"]["ownerReferences"][0]["name"] == "web"
    await issued(world, first, 600)
    await world.until_ready("web")
    place: Path = world.directory / "pods" / made["metadata"]["uid"] / "volumes/kubernetes.io~projected/identity/bundle"
    before = place.read_bytes()
    key = serialization.load_pem_private_key(before, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    assert x509.load_pem_x509_certificate(before).public_key() == key.public_key()
    await world.pass_time(580)
    assert len(await requests(world)) == 1

    async def second() -> dict[str, Any] | None:
        found = [one for one in await requests(world) if one["metadata"]["uid"] != first["metadata"]["uid"]]
        await world.clock.advance(0 if found else 2)
        return found[0] if found else None

    await issued(world, await world.until(second), 80000)
    assert place.read_bytes() == before, "the old one serves meanwhile"
    await world.until(lambda: place.read_bytes() != before)


@pytest.mark.parametrize("kind", ["Denied", "Failed"])
async def test_a_refusal_is_final_and_told(world: World, kind: str) -> None:
    await world.start()
    await world.create(pod_with_certificate(world, "web"))
    (request,) = await world.until(lambda: requests(world))
    await answer(world, request, kind)
    text = f'PodCertificateRequest was permanently {kind.lower()}: reason="Why" message="text"'
    await world.until_told("web", "FailedMount", f'MountVolume.SetUp failed for volume "identity" : {text}')
    await world.pass_time(60)
    assert len(await requests(world)) == 1
