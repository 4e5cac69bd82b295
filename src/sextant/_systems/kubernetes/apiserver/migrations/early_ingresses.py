"""Annotates the Ingresses that 0.1.0 stored, so that the bundled gateway serves them as that release did."""

from functools import partial
from typing import Final

import orjson

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds import bundled
from sextant._shared.kube.kinds.ingress_annotations import SHARED_SECRET_FIRST, STAND_IN
from sextant._systems.kubernetes.apiserver.migrations.stored import StoredObjects, built_in_prefix
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode
from sextant._systems.kubernetes.apiserver.persistence.keys import namespace_prefix, object_key

_RECORD: Final = object_key(built_in_prefix("", "configmaps"), bundled.NAMESPACE, bundled.CONFIG_MAP)
"""The record of the bundled parts, which ``sextant up`` has written since 0.2.0."""
_GATEWAY_SECRETS: Final = namespace_prefix(built_in_prefix("", "secrets"), "istio-system")


async def annotate_ingresses(objects: StoredObjects) -> None:
    if not objects.is_supervised or await objects.has(_RECORD):
        return
    secrets = {entry.key.removeprefix(_GATEWAY_SECRETS).decode() async for entry in objects.entries(_GATEWAY_SECRETS)}
    await objects.rewrite_all(built_in_prefix("networking.k8s.io", "ingresses"), partial(_annotated, secrets))


def _annotated(gateway_secrets: set[str], value: bytes) -> bytes:
    ingress = orjson.loads(value)
    spec = ingress.get("spec") or {}
    annotations = meta.annotations(ingress)
    if annotations.get("kubernetes.io/ingress.class", spec.get("ingressClassName")) == "nginx":
        added = {STAND_IN: "false"}
    elif any(entry.get("secretName") in gateway_secrets for entry in spec.get("tls") or ()):
        added = {SHARED_SECRET_FIRST: "true"}
    else:
        return value
    if added.keys() <= annotations.keys():
        return value
    ingress["metadata"]["annotations"] = annotations | added
    return encode(ingress)
