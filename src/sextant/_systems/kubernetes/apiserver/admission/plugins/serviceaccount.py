"""ServiceAccount: gives every pod a service account and mounts its token at the standard path."""

import random
from collections.abc import Iterator
from typing import Any

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.names import random_suffix
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister

# Where every client library looks for its credentials.
MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
MIRROR_ANNOTATION = "kubernetes.io/config.mirror"
# Longer than an hour, so that the kubelet's renewal has room; the same odd number as upstream.
TOKEN_SECONDS = 3607
_PODS = GroupResource("", "pods")
_ENFORCE_ANNOTATION = "kubernetes.io/enforce-mountable-secrets"
_VOLUME_PREFIX = "kube-api-access-"
# A controller makes the default account just after the namespace: pods that come with it wait for that.
_LOOKS, _SECONDS_BETWEEN_LOOKS = 10, 0.15


class ServiceAccount(BasePlugin):
    name = "ServiceAccount"

    def __init__(self, live: ObjectLister, clock: Clock | None = None) -> None:
        self._live = live
        self._clock = clock or SystemClock()
        self._rng = random.Random()  # noqa: S311 - the names of volumes are no secrets

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "pods") or request.new is None:
            return
        if MIRROR_ANNOTATION in meta.annotations(request.new):
            return
        spec = request.spec()
        name = spec.get("serviceAccountName") or spec.get("serviceAccount") or "default"
        spec["serviceAccountName"] = spec["serviceAccount"] = name
        account = await self._account(request, name)
        if not spec.get("imagePullSecrets") and account.get("imagePullSecrets"):
            spec["imagePullSecrets"] = account["imagePullSecrets"]
        if _wants_token(spec, account):
            _mount_token(spec, self._rng)

    async def validate(self, request: AdmissionRequest) -> None:
        """Reject a pod that uses Secrets not listed in its service account.

        Applies only if the account enforces mountable secrets.
        """
        is_new = request.operation == CREATE
        if request.new is None or not request.concerns("", "pods", subresource="" if is_new else "ephemeralcontainers"):
            return
        spec = request.spec()
        uses = list(
            _secrets_of_pod(spec) if is_new else _secrets_of(spec.get("ephemeralContainers"), "ephemeral container")
        )
        if not uses or not (name := spec.get("serviceAccountName")):
            return
        account = await self._account(request, name)
        if meta.annotations(account).get(_ENFORCE_ANNOTATION, "").lower() not in {"true", "t", "1"}:
            return
        listed = {
            (kind, entry.get("name"))
            for kind in ("secret", "imagePullSecret")
            for entry in account.get(f"{kind}s") or ()
        }
        for kind, place, secret in uses:
            if (kind, secret) not in listed:
                text = (
                    f'{place}="{secret}" is not allowed because service account {name} does not reference that {kind}'
                )
                raise status.forbidden(_PODS, request.shown_name, text)

    async def _account(self, request: AdmissionRequest, name: str) -> dict[str, Any]:
        found = await self._live.find("", "serviceaccounts", request.namespace, name)
        for _ in range(_LOOKS - 1 if name == "default" else 0):
            if found is not None:
                break
            await self._clock.sleep(_SECONDS_BETWEEN_LOOKS)
            found = await self._live.find("", "serviceaccounts", request.namespace, name)
        if found is None:
            text = f'error looking up service account {request.namespace}/{name}: serviceaccount "{name}" not found'
            raise status.forbidden(_PODS, request.shown_name, text)
        return found


def _secrets_of_pod(spec: dict[str, Any]) -> Iterator[tuple[str, str, str]]:
    """Yield (kind, location, Secret name) for each Secret reference in a pod spec that upstream's plug-in checks."""
    for volume in spec.get("volumes") or ():
        if source := volume.get("secret"):
            yield "secret", "volume with secret.secretName", source.get("secretName", "")
    yield from _secrets_of(spec.get("initContainers"), "init container")
    yield from _secrets_of(spec.get("containers"), "container")
    for position, one in enumerate(spec.get("imagePullSecrets") or ()):
        yield "imagePullSecret", f"imagePullSecrets[{position}].name", one.get("name", "")


def _secrets_of(containers: list[dict[str, Any]] | None, label: str) -> Iterator[tuple[str, str, str]]:
    for container in containers or ():
        sources = [
            (f"envVar {variable.get('name')}", (variable.get("valueFrom") or {}).get("secretKeyRef"))
            for variable in container.get("env") or ()
        ]
        sources += [("envFrom", source.get("secretRef")) for source in container.get("envFrom") or ()]
        for way, source in sources:
            if source:
                place = f"{label} {container.get('name')} with {way} referencing secret.secretName"
                yield "secret", place, source.get("name", "")


def _wants_token(spec: dict[str, Any], account: dict[str, Any]) -> bool:
    own = spec.get("automountServiceAccountToken")
    if own is not None:
        return bool(own)
    return bool(account.get("automountServiceAccountToken", True))


def _mount_token(spec: dict[str, Any], rng: random.Random) -> None:
    volumes: list[dict[str, Any]] = spec.setdefault("volumes", [])
    existing = next((item["name"] for item in volumes if item.get("name", "").startswith(_VOLUME_PREFIX)), "")
    name = existing or _VOLUME_PREFIX + random_suffix(rng)
    mounted = False
    for container in [*(spec.get("initContainers") or []), *(spec.get("containers") or [])]:
        mounts: list[dict[str, Any]] = container.setdefault("volumeMounts", [])
        if any(mount.get("mountPath") == MOUNT_PATH for mount in mounts):
            continue
        mounts.append({"name": name, "readOnly": True, "mountPath": MOUNT_PATH})
        mounted = True
    if mounted and not existing:
        volumes.append(_volume(name))
    if not volumes:
        del spec["volumes"]


def _volume(name: str) -> dict[str, Any]:
    namespace_field = {"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}, "path": "namespace"}
    return {
        "name": name,
        "projected": {
            "defaultMode": 0o644,
            "sources": [
                {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
                {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                {"downwardAPI": {"items": [namespace_field]}},
            ],
        },
    }
