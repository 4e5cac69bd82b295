"""Kubelet TLS bootstrap: verifies the cluster CA by its pinned hash, then requests certificates through CSRs.

Promises: the bootstrap token is sent only to a server verified by the pinned CA; private keys never leave the host.
Upstream counterparts: kubeadm's token discovery and kubelet's TLS bootstrap.
"""

import base64
import hashlib
from collections.abc import Collection
from ipaddress import IPv4Address
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from cryptography.x509.oid import NameOID

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CERTIFICATESIGNINGREQUESTS, CONFIGMAPS, NODES, ResourceType
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds.machine_keys import node_annotations, request_annotations
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION

WAIT_SECONDS = 120.0
_POLL_SECONDS = 0.2


class BootstrapError(SextantError):
    """Joining failed: the cluster's CA does not match, or the cluster rejected this node."""


class Credential(NamedTuple):
    """A certificate and its private key, in PEM."""

    certificate: bytes
    key: bytes


def pin_of(authority: x509.Certificate) -> str:
    key = authority.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return f"sha256:{hashlib.sha256(key).hexdigest()}"


async def discover_authority(untrusted: RestClient, pins: Collection[str]) -> bytes:
    """Return, in PEM, the CA certificates of the ``cluster-info`` ConfigMap whose public key hash is in ``pins``.

    ``untrusted`` is a client for the API server, which is not verified yet.

    Raises:
        BootstrapError: no certificate matches.

    """
    info = await untrusted.get(CONFIGMAPS, "cluster-info", "kube-public")
    try:
        cluster = yamlio.load(info["data"]["kubeconfig"].encode())["clusters"][0]["cluster"]
        offered = x509.load_pem_x509_certificates(base64.b64decode(cluster["certificate-authority-data"]))
    except (LookupError, TypeError, ValueError) as error:
        raise BootstrapError(f"cluster-info names no certificate authority: {error!r}") from error
    pinned = [certificate for certificate in offered if pin_of(certificate) in {pin.lower() for pin in pins}]
    if not pinned:
        raise BootstrapError(f"none of the cluster's public keys {', '.join(map(pin_of, offered))} are pinned")
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in pinned)


def certificate_request(key: ec.EllipticCurvePrivateKey, node: str, serving: str = "") -> JSONObject:
    """Return a CertificateSigningRequest spec for the node named ``node``, with the private ``key``.

    It requests a serving certificate if ``serving`` is an address, and a client certificate otherwise.
    """
    subject = [
        x509.NameAttribute(NameOID.ORGANIZATION_NAME, "system:nodes"),
        x509.NameAttribute(NameOID.COMMON_NAME, f"system:node:{node}"),
    ]
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name(subject))
    if serving:
        builder = builder.add_extension(
            x509.SubjectAlternativeName([x509.IPAddress(IPv4Address(serving))]), critical=False
        )
    return {
        "request": base64.b64encode(builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)).decode(),
        "signerName": "kubernetes.io/kubelet-serving" if serving else "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["digital signature", "server auth" if serving else "client auth"],
    }


async def request_certificate(
    client: RestClient, node: str, serving: str = "", *, machine_key: Ed25519PrivateKey | None = None
) -> Credential:
    key = ec.generate_private_key(ec.SECP256R1())
    spec = certificate_request(key, node, serving)
    metadata: JSONObject = {"generateName": "csr-"}
    if machine_key is not None:
        metadata["annotations"] = request_annotations(machine_key, spec)
    made = await client.create(CERTIFICATESIGNINGREQUESTS, {"metadata": metadata, "spec": spec})
    issued = await _wait_for(client, CERTIFICATESIGNINGREQUESTS, made["metadata"]["name"], "status", "certificate")
    return Credential(base64.b64decode(issued), key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


async def claim_range(
    client: RestClient, node: str, address: str, *, machine_key: Ed25519PrivateKey | None = None
) -> str:
    """Create the Node for the host at ``address`` and return its allocated pod CIDR."""
    annotations = {ADDRESS_ANNOTATION: address}
    if machine_key is not None:
        annotations |= node_annotations(machine_key)
    try:
        await client.create(NODES, {"metadata": {"name": node, "annotations": annotations}})
    except StatusError as error:
        if not is_already_exists(error):
            raise
        if (await client.get(NODES, node))["metadata"].get("annotations", {}).get(ADDRESS_ANNOTATION) != address:
            raise BootstrapError(
                f'another machine is the node "{node}": delete that Node, or give --node-name'
            ) from error
    return await _wait_for(client, NODES, node, "spec", "podCIDR")


def renewal_time(certificate: bytes) -> float:
    """Return when to renew a PEM certificate: the Unix time at 80% of its lifetime."""
    parsed = x509.load_pem_x509_certificate(certificate)
    return 0.2 * parsed.not_valid_before_utc.timestamp() + 0.8 * parsed.not_valid_after_utc.timestamp()


async def _wait_for(client: RestClient, kind: ResourceType, name: str, part: str, key: str) -> str:
    deadline = client.clock.monotonic() + WAIT_SECONDS

    async def read() -> JSONObject:
        left = deadline - client.clock.monotonic()
        return await retrying(f"reading {kind.kind} {name}", lambda: client.get(kind, name), client.clock, left)

    while not (found := (await read()).get(part) or {}).get(key):
        for condition in found.get("conditions") or ():
            if condition["type"] in ("Denied", "Failed"):
                raise BootstrapError(f"{kind.kind} {name}: {condition['type']}: {condition.get('message', '')}")
        if client.clock.monotonic() > deadline:
            raise BootstrapError(f"{kind.kind} {name} has no {key} after {WAIT_SECONDS:.0f} s")
        await client.clock.sleep(_POLL_SECONDS)
    return str(found[key])
