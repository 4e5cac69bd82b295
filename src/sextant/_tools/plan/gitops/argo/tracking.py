"""How Argo CD marks the objects of an Application: by an annotation, or before version 3 by a label.

Which of them a cluster uses is read from each live object, so Argo CD's own settings are not needed.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef

FIELD_MANAGER = "argocd-controller"
ANNOTATION = "argocd.argoproj.io/tracking-id"
_INSTALLATION = "argocd.argoproj.io/installation-id"
_LABELS = ("argocd.argoproj.io/instance", "app.kubernetes.io/instance")
_MANAGERS = (FIELD_MANAGER, "argocd-application-controller")


def mark(obj: JSONObject, application: str, namespace: str) -> None:
    """Annotate an object. A CRD is never marked, and so never pruned."""
    if obj["kind"] != "CustomResourceDefinition":
        group = obj["apiVersion"].rpartition("/")[0]
        identifier = f"{application}:{group}/{obj['kind']}:{meta.namespace(obj) or namespace}/{meta.name(obj)}"
        obj["metadata"]["annotations"] = {**meta.annotations(obj), ANNOTATION: identifier}


def instance_of(live: JSONObject) -> str:
    """Return the Application that tracks an object, as NAME or NAMESPACE_NAME, or ""."""
    identifier = meta.annotations(live).get(ANNOTATION)
    if identifier is None:
        return meta.labels(live).get(_label_of(live), "")
    ref = ObjectRef.of(live)
    instance, _, subject = identifier.partition(":")
    kind, _, place = subject.partition(":")
    namespace, _, name = place.partition("/")
    is_own = kind == f"{ref.group}/{ref.kind}" and name == ref.name and ref.namespace in ("", namespace)
    return instance if is_own else ""  # controllers copy annotations to what they make


def _label_of(live: JSONObject) -> str:
    """Return the label that may track an object. Charts set such labels too, so Argo CD must have written it."""
    entries = meta.metadata(live).get("managedFields") or ()
    if live["kind"] == "CustomResourceDefinition" or not any(entry.get("manager") in _MANAGERS for entry in entries):
        return ""
    return next((label for label in _LABELS if label in meta.labels(live)), "")


def keep_method(desired: JSONObject, live: JSONObject, application: str) -> None:
    """Mark an object in the way that the same Application has marked the live one."""
    instance = instance_of(live)
    if instance.rpartition("_")[2] != application:
        return
    annotations = {key: value for key, value in meta.annotations(desired).items() if key != ANNOTATION}
    annotations |= {key: value for key, value in meta.annotations(live).items() if key in (ANNOTATION, _INSTALLATION)}
    desired["metadata"]["annotations"] = annotations
    label = _label_of(live)
    is_from_manifest = ANNOTATION in annotations and label in meta.labels(desired)
    if meta.labels(live).get(label) == instance and not is_from_manifest:
        desired["metadata"]["labels"] = {**meta.labels(desired), label: instance}
