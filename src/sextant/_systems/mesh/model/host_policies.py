"""Finds the AuthorizationPolicies whose verdict depends on a request's host."""

from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from sextant._systems.mesh.model.push_context import World

_HOST_KEYS = ("request.headers[host]", "request.headers[:authority]")


def has_host_policy(world: World, namespace: str, host: str) -> bool:
    """Whether a policy of the gateway or of ``namespace`` names ``host``, so that another name would escape it."""
    return any(
        fnmatchcase(host, pattern) or fnmatchcase(pattern, host)
        for place in {world.settings.root_namespace, namespace}
        for policy in world.all("AuthorizationPolicy", place)
        for pattern in _host_patterns(policy.spec)
    )


def _host_patterns(spec: Mapping[str, Any]) -> Iterator[str]:
    """Yield the hosts that a policy's rules name, without ports. ``*`` alone covers every name, and is left out."""
    for rule in spec.get("rules") or ():
        operations = [entry.get("operation") or {} for entry in rule.get("to") or ()]
        conditions = [entry for entry in rule.get("when") or () if entry.get("key", "").lower() in _HOST_KEYS]
        named = [name for one in operations for key in ("hosts", "notHosts") for name in one.get(key) or ()]
        named += [name for one in conditions for key in ("values", "notValues") for name in one.get(key) or ()]
        yield from (name.lower().partition(":")[0] for name in named if name != "*")
