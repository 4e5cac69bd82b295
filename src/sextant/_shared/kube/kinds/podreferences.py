"""The objects that a pod refers to by name."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta

Reference = tuple[str, str, str]
"""The plural of a resource, a namespace and a name."""


def references_of(pod: JSONObject) -> Iterator[Reference]:
    """Yield the objects in a pod's namespace that its node must read to run it, such as Secrets and ConfigMaps."""
    namespace, spec = meta.namespace(pod), pod.get("spec") or {}
    if spec.get("serviceAccountName"):  # mirror pods have none, not even the default one
        yield "serviceaccounts", namespace, spec["serviceAccountName"]
    for secret in spec.get("imagePullSecrets") or ():
        yield "secrets", namespace, secret.get("name", "")
    for field in ("initContainers", "containers", "ephemeralContainers"):
        for container in spec.get(field) or ():
            yield from _container_references(namespace, container)
    for volume in spec.get("volumes") or ():
        yield from _volume_references(namespace, volume, meta.name(pod))


def _container_references(namespace: str, container: JSONObject) -> Iterator[Reference]:
    for source in container.get("envFrom") or ():
        for field, plural in (("configMapRef", "configmaps"), ("secretRef", "secrets")):
            if source.get(field):
                yield plural, namespace, source[field].get("name", "")
    for variable in container.get("env") or ():
        value = variable.get("valueFrom") or {}
        for field, plural in (("configMapKeyRef", "configmaps"), ("secretKeyRef", "secrets")):
            if value.get(field):
                yield plural, namespace, value[field].get("name", "")


def _volume_references(namespace: str, volume: JSONObject, pod_name: str) -> Iterator[Reference]:
    for source in (volume, *((volume.get("projected") or {}).get("sources") or ())):
        if source.get("configMap"):
            yield "configmaps", namespace, source["configMap"].get("name", "")
        secret = source.get("secret")
        if secret:
            yield "secrets", namespace, secret.get("secretName") or secret.get("name", "")
    if volume.get("persistentVolumeClaim"):
        yield "persistentvolumeclaims", namespace, volume["persistentVolumeClaim"].get("claimName", "")
    if volume.get("ephemeral"):
        yield "persistentvolumeclaims", namespace, f"{pod_name}-{volume.get('name', '')}"
    for kind in volume.values():
        reference = kind.get("secretRef") or kind.get("nodePublishSecretRef") if isinstance(kind, dict) else None
        if reference:
            yield "secrets", namespace, reference.get("name", "")
