"""kustomize-controller passes built-in objects through their Go types before it applies them.

That drops unknown fields, which the API server would refuse. helm-controller does no such thing.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.versions.emulation import emulation_of
from sextant._shared.kube.kinds.versions.profile import DEFAULT_PROFILE
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._tools.plan.gitops.secrets import is_encrypted

_SENT_AS_WRITTEN = ("Role", "ClusterRole", "CustomResourceDefinition", "APIService")
"""Flux skips the roles, and client-go has no types for the others."""
_ENCRYPTED = ("sops", "data", "stringData")


def without_unknown_fields(obj: JSONObject) -> tuple[JSONObject, list[str]]:
    """Return what is applied, and the paths of the dropped fields. An object with a mistyped field stays as it is."""
    group, _, version = obj["apiVersion"].rpartition("/")
    built_in = catalog().by_gvk(group, version, obj["kind"])
    if not built_in or obj["kind"] in _SENT_AS_WRITTEN:
        return obj, []
    sealed = {field: obj[field] for field in _ENCRYPTED if field in obj} if is_encrypted(obj) else {}
    decoded = copy({field: value for field, value in obj.items() if field not in sealed})
    unknown, errors = emulation_of(DEFAULT_PROFILE).schema(built_in.schema).decode(decoded)
    return (decoded | sealed, unknown) if unknown and not errors else (obj, [])
