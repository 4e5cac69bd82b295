"""The namespaces in which an installed Helm release has objects. A copy that lacked one would take those for new."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONFIGMAPS, SECRETS
from sextant._tools.plan.changes.release_records import released_objects
from sextant._tools.plan.model import PlanError, Snapshot


def uncopied_namespaces(snapshot: Snapshot, release: str) -> list[str]:
    """Return the namespaces that a Helm release of the default namespace has objects in, and the snapshot lacks."""
    if snapshot.namespaces is None:
        return []
    labels = {"owner": "helm", "name": release, "status": "deployed"}
    records = [
        obj
        for obj in (*snapshot.of(SECRETS), *snapshot.of(CONFIGMAPS))
        if meta.namespace(obj) == snapshot.default_namespace and labels.items() <= meta.labels(obj).items()
    ]
    named = {str(meta.namespace(obj) or "") for record in records for obj in _objects(record)}
    return sorted(named - {"", *snapshot.namespaces})


def _objects(record: JSONObject) -> list[JSONObject]:
    try:
        return released_objects(record)
    except PlanError:
        return []  # helm reports a damaged record itself
