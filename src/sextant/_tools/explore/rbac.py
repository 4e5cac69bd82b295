"""The smallest ClusterRole that allows the requests that a controller made."""

from collections.abc import Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.explore.calls import Call
from sextant._tools.explore.records import Access

_PUBLIC_PATHS = frozenset({"api", "apis", "openapi", "version", "healthz", "livez", "readyz"})


def needed_access(call: Call, *, created: bool) -> Iterator[Access]:
    """Yield the permissions that a request needs beyond those of every authenticated user."""
    info = call.info
    if info.is_resource:
        resource = f"{info.resource}/{info.subresource}".rstrip("/")
        yield Access(info.group, resource, info.verb)
        if call.is_streaming_list:  # client-go falls back to a list, as on a server without the WatchList feature
            yield Access(info.group, resource, "list")
        if created:  # also by an apply or an update
            yield Access(info.group, resource, "create")
    elif info.prefix not in _PUBLIC_PATHS:
        yield Access("", info.path, info.verb)


def smallest_role(accesses: Iterable[Access]) -> JSONObject:
    """Return a ClusterRole that grants exactly ``accesses``. Resources of a group with equal verbs share a rule."""
    verbs: dict[tuple[str, str], list[str]] = {}
    for group, resource, verb in sorted(set(accesses)):
        verbs.setdefault((group, resource), []).append(verb)
    rules: dict[tuple[str, ...], JSONObject] = {}
    for (group, resource), allowed in verbs.items():
        if resource.startswith("/"):
            rules[resource,] = {"nonResourceURLs": [resource], "verbs": allowed}
        else:
            rule = rules.setdefault((group, *allowed), {"apiGroups": [group], "resources": [], "verbs": allowed})
            rule["resources"].append(resource)
    head: JSONObject = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    return head | {"metadata": {"name": "controller"}, "rules": list(rules.values())}
