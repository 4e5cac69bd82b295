"""Binds a node's name to the machine that has joined under it. See docs/format/machines.md.

A machine makes a key once, and notes the public half on its Node. While that Node exists, a join token yields a
certificate of its name only for a request that the key has signed. Upstream counterpart: k3s's node password.
"""

import base64
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta

TOKEN_GROUP: Final = "system:bootstrappers:sextant:default-node-token"  # noqa: S105 - a group's name
"""The group of the tokens that ``sextant token create`` makes. Other tokens behave as in Kubernetes."""
_PUBLIC_KEY: Final = "sextant.dev/machine-key.v1"
_SIGNATURE: Final = "sextant.dev/machine-signature.v1"


def node_annotations(key: Ed25519PrivateKey) -> dict[str, str]:
    return {_PUBLIC_KEY: base64.b64encode(key.public_key().public_bytes_raw()).decode()}


def request_annotations(key: Ed25519PrivateKey, spec: JSONObject) -> dict[str, str]:
    return {_SIGNATURE: base64.b64encode(key.sign(base64.b64decode(spec["request"]))).decode()}


def is_from_machine_of(node: JSONObject, request: JSONObject) -> bool:
    """Whether the machine of ``node`` has signed the CertificateSigningRequest."""
    try:
        key = Ed25519PublicKey.from_public_bytes(base64.b64decode(meta.annotations(node)[_PUBLIC_KEY]))
        signature = base64.b64decode(meta.annotations(request)[_SIGNATURE])
        key.verify(signature, base64.b64decode(request["spec"]["request"]))
    except KeyError, ValueError, InvalidSignature:
        return False
    return True
