"""Manifests in few words, and tokens, for the tests of the mesh."""

import base64
import json
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from sextant._shared.foundation.formats import yamlio
from sextant._systems.mesh.inject.image import ImageError, find_envoy
from sextant._systems.mesh.model.kinds import KINDS
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.sources.cluster import follow_settings
from sextant._systems.mesh.sources.files import apply, configs_of

try:
    ENVOY = str(find_envoy())
except ImageError:
    ENVOY = ""
needs_envoy = [
    pytest.mark.skipif(not ENVOY, reason="Envoy is not installed (extra mesh)"),
    pytest.mark.timeout(180),
]


def obj(kind: str, spec: str = "", name: str = "it", **meta: Any) -> dict[str, Any]:
    """``spec`` is the inside of a YAML flow mapping; ``name`` may be ``NAMESPACE/NAME``."""
    namespace, _, name = name.rpartition("/")
    meta |= {"name": name} | ({"namespace": namespace} if namespace else {})
    field = {"ConfigMap": "data", "Secret": "stringData"}.get(kind, "spec")
    return {
        "apiVersion": KINDS[kind].api_version,
        "kind": KINDS[kind].kind,
        "metadata": meta,
        field: yamlio.load(f"{{{spec}}}"),
    }


def settings(text: str) -> dict[str, Any]:
    return obj("ConfigMap", f"mesh: {json.dumps(f'{{{text}}}')}", "istio-system/istio")


def world_of(*documents: Any) -> World:
    world = World()
    assert apply(world, configs_of(documents)) == []
    follow_settings(world)
    return world


def _encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class TokenIssuer:
    def __init__(self) -> None:
        self._key = Ed25519PrivateKey.generate()
        self.jwks = json.dumps(
            {"keys": [{"kty": "OKP", "crv": "Ed25519", "x": _encoded(self._key.public_key().public_bytes_raw())}]}
        )

    def bearer(self, **claims: Any) -> dict[str, str]:
        parts = ({"alg": "EdDSA"}, {"iss": "https://login.test", "sub": "buyer", **claims})
        signed = ".".join(_encoded(json.dumps(part).encode()) for part in parts)
        return {"authorization": f"Bearer {signed}.{_encoded(self._key.sign(signed.encode()))}"}
