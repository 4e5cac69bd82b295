"""A short notation for RBAC rules, so that the default policy reads as a table.

`"get list | apps | deployments replicasets"` is verbs, groups (`core` is the empty group), resources; a fourth part
gives resource names. `"get | /healthz /livez"` gives non-resource URLs.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

READ = "get list watch"
WRITE = "create delete deletecollection patch update"
READ_WRITE = f"{WRITE} {READ}"
EVENTS = "create patch update | core events.k8s.io | events"
RBAC_GROUP = "rbac.authorization.k8s.io"
RBAC_VERSION = f"{RBAC_GROUP}/v1"
BOOTSTRAP_LABEL = {"kubernetes.io/bootstrapping": "rbac-defaults"}
AUTOUPDATE = {"rbac.authorization.kubernetes.io/autoupdate": "true"}


def rule(text: str) -> JSONObject:
    """Parse an RBAC PolicyRule written as ``verbs | groups | resources [| names]`` or ``verbs | URLs``.

    Each part is a space-separated list, and ``core`` stands for the empty group. The lists are sorted, as upstream's
    are.
    """
    parts = [part.split() for part in text.split("|")]
    verbs = sorted(parts[0])
    if len(parts) == 2:
        return {"nonResourceURLs": sorted(parts[1]), "verbs": verbs}
    groups = sorted("" if group == "core" else group for group in parts[1])
    found: JSONObject = {"apiGroups": groups, "resources": sorted(parts[2]), "verbs": verbs}
    if len(parts) == 4:
        found["resourceNames"] = sorted(parts[3])
    return found


def rules(texts: tuple[str, ...]) -> list[JSONObject]:
    return [rule(text) for text in texts]


def metadata(name: str, namespace: str = "", labels: dict[str, str] | None = None) -> JSONObject:
    found: JSONObject = {
        "name": name,
        "labels": {**BOOTSTRAP_LABEL, **(labels or {})},
        "annotations": dict(AUTOUPDATE),
    }
    if namespace:
        found["namespace"] = namespace
    return found
