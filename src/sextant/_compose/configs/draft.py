"""A service while it is planned, and what can become of a key: it is left out, needs approval, or stops the service."""

from collections.abc import Callable, Collection
from functools import cached_property
from pathlib import Path
from typing import Any, NoReturn

from sextant._compose.configs.plans import Dropped, Privilege, ServicePlan, Unasked
from sextant._project.errors import DevError
from sextant.foundation.jsonio import JSONMapping


def lookup(entry: JSONMapping, path: str) -> Any:
    """Return the value at a dotted path, or None."""
    value: Any = entry
    for key in path.split("."):
        value = (value or {}).get(key)
    return value


def ignored(key: str, value: object, reason: str) -> Dropped:
    """Describe a setting that is left out. Lists and mappings are not shown, as they may hold passwords."""
    text = "" if isinstance(value, bool | list | dict) else str(value)
    return Dropped(key, text, f"ignoring {key} {text}".rstrip() + f": {reason}")


class Draft:
    """Fills a ``plan``. ``other`` returns the finished draft of a service that this one depends on."""

    def __init__(self, plan: ServicePlan, withheld: Collection[Privilege], other: Callable[[str], "Draft"]) -> None:
        self.plan, self.other, self._withheld = plan, other, withheld
        self.config, self.host_config = plan.config, plan.host_config
        self.document, self.boundary = plan.definition.model.document, plan.definition.boundary
        self.missing_mounts: list[str] = []
        self.writes_project = False
        self.file_digests: list[str] = []
        """Those of the secrets and configs that are bind mounts. An editor's new file reaches no running container."""

    @cached_property
    def holds_credentials(self) -> bool:
        """Whether the project's folder contains the cluster's data or the user's SSH keys."""
        paths = self.plan.place.data_directory, Path.home() / ".ssh"
        return any(path.resolve().is_relative_to(self.boundary.root) for path in paths)

    def get(self, path: str, default: Any = None) -> Any:
        value = lookup(self.plan.entry, path)
        return default if value is None else value

    def append(self, field: str, value: object) -> None:
        self.host_config.setdefault(field, []).append(value)

    def warn(self, key: str, value: str, text: str) -> None:
        self.plan.dropped.append(Dropped(key, value, text))

    def drop(self, key: str, value: object, reason: str) -> None:
        self.plan.dropped.append(ignored(key, value, reason))

    def fail(self, problem: str) -> NoReturn:
        raise DevError(f"service {self.plan.key}: {problem}")

    def asks(self, key: str, value: str = "", unasked: Unasked = Unasked.LEFT_OUT) -> bool:
        """Note a setting that needs approval, and return whether it stays in the plan."""
        if self.get("privileged"):  # that approval covers all others
            unasked = Unasked.GRANTED
        privilege = Privilege(self.plan.key, key, value, unasked)
        if privilege in self._withheld:
            self.drop(key, value, "it needs an approval, at a terminal without --strict or by 'compose --yes'")
            return False
        if privilege not in self.plan.privileges:
            self.plan.privileges.append(privilege)
        return True

    def refer(self, text: str) -> tuple[str, str]:
        """Split ``service:KEY`` or ``container:NAME``. A dependency's container counts as its service."""
        kind, _, name = text.partition(":")
        definition = self.plan.definition
        if kind == "container":
            for key in definition.with_dependencies([self.plan.key])[1:]:
                if name == definition.services[key].get("container_name", definition.qualified(key, 1)):
                    return self.refer(f"service:{key}")
        elif kind == "service":
            if name not in definition.services:
                self.fail(f"it needs the service {name}, whose profile is not active")
            self.plan.references.append(name)
        return kind, name
