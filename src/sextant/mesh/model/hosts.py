"""Host names with a leading wildcard."""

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
    """A sort key that grows from ``*`` to exact names."""
    return not host.startswith("*"), len(host)


def split_scoped(text: str, own_namespace: str) -> tuple[str, str]:
    """Read ``[NAMESPACE/]HOST``; the namespace is ``*`` for any."""
    namespace, _, host = text.rpartition("/")
    return own_namespace if namespace == "." else namespace or "*", host.lower()
