"""Pod certificates: generates keys, requests certificates with PodCertificateRequests, and renews them.

A denial is final for the pod. Keys exist only in memory and in the pod's volumes, so new certificates are requested
after an agent restart. Upstream counterpart: kubelet's ``podcertificate``.
"""

import base64
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from sextant._shared.foundation.clock import Clock
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SERVICEACCOUNTS, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.node.volumes.sources import VolumePendingError, VolumeSourceError

type PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey

REQUESTS = ResourceType("certificates.k8s.io", "v1", "podcertificaterequests", "PodCertificateRequest")
KEY_TYPES: dict[str, Callable[[], PrivateKey]] = {
    "RSA3072": lambda: rsa.generate_private_key(65537, 3072),
    "RSA4096": lambda: rsa.generate_private_key(65537, 4096),
    "ECDSAP256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ECDSAP384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "ECDSAP521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "ED25519": ed25519.Ed25519PrivateKey.generate,
}


@dataclass(frozen=True, slots=True)
class Bundle:
    """A pod's private key and its certificate chain, in PEM."""

    key: bytes
    chain: bytes


@dataclass(slots=True)
class _Request:
    name: str
    key: bytes


@dataclass(slots=True)
class _Record:
    """The certificate state of one projected volume source."""

    bundle: Bundle | None = None
    renew_at: float = 0.0
    request: _Request | None = None
    refusal: str = ""


class PodCertificates:
    """The pod certificate manager: holds the certificates of this node's pods, by pod, volume and projected source."""

    def __init__(self, client: RestClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._records: dict[tuple[str, str, int], _Record] = {}

    async def bundle(self, pod: Mapping[str, Any], node: Mapping[str, Any], place: tuple[str, int]) -> Bundle:
        """Return the key and certificate chain of a podCertificate volume source, requesting them if needed.

        ``place`` is the volume's name and the source's index in it. During a renewal the old certificate is returned.

        Raises:
            VolumePendingError: the signer has not issued the certificate yet.
            VolumeSourceError: the signer denied the request.

        """
        record = self._records.setdefault((pod["metadata"]["uid"], *place), _Record())
        if record.refusal:
            raise VolumeSourceError(record.refusal)
        if record.request is not None:
            await self._look(pod, record, record.request)
        is_due = record.bundle is None or self._clock.now() >= record.renew_at
        if is_due and record.request is None and not record.refusal:
            record.request = await self._ask(pod, node, _projection(pod, place))
        if record.bundle is not None:
            return record.bundle
        if record.refusal:
            raise VolumeSourceError(record.refusal)
        raise VolumePendingError("credential bundle is not issued yet")

    def forget(self, uid: str) -> None:
        for key in [key for key in self._records if key[0] == uid]:
            del self._records[key]

    async def _ask(self, pod: Mapping[str, Any], node: Mapping[str, Any], wanted: Mapping[str, Any]) -> _Request:
        meta, kind = pod["metadata"], wanted.get("keyType") or ""
        if kind not in KEY_TYPES:
            raise VolumeSourceError(f"unknown key type {kind!r} (valid values: {', '.join(KEY_TYPES)})")
        key = KEY_TYPES[kind]()
        account = pod["spec"].get("serviceAccountName") or "default"
        service_account = await self._client.get(SERVICEACCOUNTS, account, meta["namespace"])
        owner = {"apiVersion": "v1", "kind": "Pod", "name": meta["name"], "uid": meta["uid"]}
        spec = {
            "signerName": wanted["signerName"],
            "podName": meta["name"],
            "podUID": meta["uid"],
            "serviceAccountName": account,
            "serviceAccountUID": service_account["metadata"]["uid"],
            "nodeName": node["metadata"]["name"],
            "nodeUID": node["metadata"].get("uid") or "",
            "maxExpirationSeconds": wanted.get("maxExpirationSeconds") or 86400,
            "stubPKCS10Request": base64.b64encode(_signed_request(key)).decode(),
        }
        if wanted.get("userAnnotations"):
            spec["unverifiedUserAnnotations"] = wanted["userAnnotations"]
        metadata = {"generateName": "req-", "namespace": meta["namespace"], "ownerReferences": [owner]}
        made = await self._client.create(REQUESTS, {"metadata": metadata, "spec": spec})
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return _Request(made["metadata"]["name"], pem)

    async def _look(self, pod: Mapping[str, Any], record: _Record, request: _Request) -> None:
        """Poll the PodCertificateRequest for the signer's response, and recreate it if it was deleted."""
        namespace = pod["metadata"]["namespace"]
        if (current := await find(self._client, REQUESTS, request.name, namespace)) is None:
            record.request = None
            return
        status = current.get("status") or {}
        for condition in status.get("conditions") or ():
            if condition["type"] == "Issued":
                record.bundle = Bundle(request.key, _clean(status.get("certificateChain") or ""))
                record.renew_at = parse_rfc3339(status["beginRefreshAt"])
            elif condition["type"] in {"Denied", "Failed"}:
                why = f'reason="{condition.get("reason", "")}" message="{condition.get("message", "")}"'
                record.refusal = f"PodCertificateRequest was permanently {condition['type'].lower()}: {why}"
            else:
                continue
            record.request = None


def _projection(pod: Mapping[str, Any], position: tuple[str, int]) -> Mapping[str, Any]:
    volume = next(volume for volume in pod["spec"]["volumes"] if volume["name"] == position[0])
    wanted: Mapping[str, Any] = volume["projected"]["sources"][position[1]]["podCertificate"]
    return wanted


def _signed_request(key: PrivateKey) -> bytes:
    """Return a CSR without names, as proof of possession of the key."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    algorithm = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, algorithm).public_bytes(serialization.Encoding.DER)


def _clean(chain: str) -> bytes:
    """Return a PEM chain without any text between the certificates."""
    certificates = x509.load_pem_x509_certificates(chain.encode())
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)
