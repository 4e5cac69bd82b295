"""Matching and ordering of host names that may have a leading wildcard, such as ``*.example.com``."""

from collections.abc import Iterator


def covers(pattern: str, host: str) -> bool:
    """Whether ``pattern`` matches every name that ``host`` matches."""
    return host.endswith(pattern[1:]) if pattern.startswith("*") else pattern == host


def intersection(left: str, right: str) -> str | None:
    """Return the narrower of two hosts if one covers the other."""
    return right if covers(left, right) else left if covers(right, left) else None


def generalizations(host: str) -> Iterator[str]:
    """Yield the patterns that cover a host, the most specific first: ``a.b.c``, ``*.b.c``, ``*.c``, ``*``."""
    if not host.startswith("*"):
        yield host
    yield from (f"*{host[place:]}" for place, character in enumerate(host) if character in ".-")
    yield "*"


def specificity(host: str) -> tuple[bool, int]:
    """Sort key for host patterns, from the least specific (``*``) to the most specific (exact names)."""
    return not host.startswith("*"), len(host)


def split_scoped(text: str, own_namespace: str) -> tuple[str, str]:
    """Split an Istio ``[NAMESPACE/]HOST`` into namespace and host.

    An omitted namespace becomes ``*``, and ``.`` becomes ``own_namespace``.
    """
    namespace, _, host = text.rpartition("/")
    return own_namespace if namespace == "." else namespace or "*", host.lower()
