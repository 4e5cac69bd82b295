"""The storage key layout, which is the same as kube-apiserver's."""

# Resources whose path in the store is not their plural, for historic reasons.
_SPECIAL_PATHS = {
    ("", "replicationcontrollers"): "controllers",
    ("", "endpoints"): "services/endpoints",
    ("", "nodes"): "minions",
    ("", "services"): "services/specs",
    ("networking.k8s.io", "ingresses"): "ingress",
    ("networking.k8s.io", "ingressclasses"): "ingressclasses",
    ("events.k8s.io", "events"): "events",
}
# Groups stored with their name in the path although they are built in.
_GROUPED = frozenset({"apiextensions.k8s.io", "apiregistration.k8s.io"})

ROOT = "/registry/"


def resource_prefix(group: str, plural: str, *, built_in: bool) -> bytes:
    """Return the store key prefix of all objects of a resource, with a trailing slash.

    As in kube-apiserver, it omits the group for most ``built_in`` resources and includes it for custom ones.
    """
    special = _SPECIAL_PATHS.get((group, plural))
    if special is not None:
        path = special
    elif built_in and group not in _GROUPED:
        path = plural
    else:
        path = f"{group}/{plural}"
    return f"{ROOT}{path}/".encode()


def object_key(prefix: bytes, namespace: str, name: str) -> bytes:
    return prefix + (f"{namespace}/{name}" if namespace else name).encode()


def namespace_prefix(prefix: bytes, namespace: str) -> bytes:
    """The prefix of the keys in one namespace, or of all when ``namespace`` is empty."""
    return prefix + namespace.encode() + b"/" if namespace else prefix
