"""A pod as seen by the Pod Security checks, and helpers for wording violations."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta

POD = ""
"""The placeholder for the pod-level securityContext in collections of container names."""


class Violation(NamedTuple):
    reason: str
    detail: str


class Pod:
    """A pod or pod template to check against the Pod Security Standards of Kubernetes 1.``minor``."""

    def __init__(self, obj: JSONObject, minor: int) -> None:
        self.minor = minor
        self.annotations = meta.annotations(obj)
        self.spec: JSONObject = obj.get("spec") or {}
        kinds = ("initContainers", "containers", "ephemeralContainers")
        self.containers: list[JSONObject] = [container for kind in kinds for container in self.spec.get(kind) or ()]
        self.is_excused_as_windows = minor >= 25 and at(self.spec, "os.name") == "windows"
        self.has_own_users = minor >= 35 and self.spec.get("hostUsers") is False
        holders = [(POD, self.spec), *((container.get("name", ""), container) for container in self.containers)]
        self._contexts = [(name, context) for name, holder in holders if (context := holder.get("securityContext"))]

    def setting(self, path: str, is_bad: Callable[[Any], object]) -> dict[str, Any]:
        """Return the values of the securityContext field ``path`` for which ``is_bad`` is true.

        They are keyed by container name; the key for the pod-level securityContext is ``POD``.
        """
        name, _, inner = path.partition(".")
        found = {}
        for holder, context in self._contexts:
            value = context.get(name)
            if inner and value is not None:
                value = value.get(inner)
            if value is not None and is_bad(value):
                found[holder] = value
        return found

    def lacking(self, path: str, is_good: Callable[[Any], object] = bool) -> list[str]:
        """Return the names of the containers that neither set nor inherit an allowed value of a securityContext field.

        ``path`` names the field, and ``is_good`` tells whether a value is allowed.
        """
        good = self.setting(path, is_good)
        return (
            [] if POD in good else [container["name"] for container in self.containers if container["name"] not in good]
        )


def at(value: Any, path: str) -> Any:
    for name in path.split("."):
        if not value:
            return None
        value = value.get(name)
    return value


def quoted(items: Iterable[str]) -> str:
    return ", ".join(f'"{item}"' for item in items)


def plural(noun: str, items: Sequence[object]) -> str:
    return noun if len(items) == 1 else f"{noun}s"


def named(noun: str, items: Sequence[str]) -> str:
    return f"{plural(noun, items)} {quoted(items)}"


def using(noun: str, names: Sequence[str]) -> str:
    return f"{named(noun, names)} {'uses' if len(names) == 1 else 'use'}"


def who(names: Iterable[str]) -> str:
    """Format names for a violation message, as in ``pod and containers "a", "b"``."""
    names = list(names)
    containers = [name for name in names if name != POD]
    return " and ".join([*(["pod"] if POD in names else []), *([named("container", containers)] if containers else [])])
