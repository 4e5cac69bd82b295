"""A service while it is planned.

Its plan begins with every field of Docker's model, so a field that no step knows reaches the engine as it is. A step
takes out the fields that it must check, and puts back what may stay. It leaves a hint out with a warning (``ignore``),
notes a demand that cannot be met (``refuse``) or needs an approval (``ask``), or finds the file invalid (``fail``).
"""

from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import Any, NoReturn

from sextant._tools.compose.configs.plans import Dropped, Privilege, ServicePlan
from sextant._tools.project.containers.demands import Unmet
from sextant._tools.project.containers.model import translate_service
from sextant._tools.project.errors import DevError


def setting(key: str, value: object) -> str:
    """Name a setting. Lists and mappings are not shown, as they may hold passwords."""
    return key if isinstance(value, bool | list | dict) else f"{key} {value}".rstrip()


def ignored(key: str, value: object, reason: str) -> Dropped:
    """Describe a hint that is left out."""
    named = setting(key, value)
    return Dropped(key, named.removeprefix(key).lstrip(), f"ignoring {named}: {reason}")


class Draft:
    """Fills a ``plan``. ``other`` returns the finished draft of a service that this one depends on."""

    def __init__(self, plan: ServicePlan, other: Callable[[str], Draft]) -> None:
        self.plan = plan
        self.other = other
        self.model = translate_service(plan.definition.services.get(plan.key, {}))
        """What the service asks for. Unlike the plan, it does not change."""
        self.config = plan.config = dict(self.model.get("Config", {}))
        self.host_config = plan.host_config = dict(self.model.get("HostConfig", {}))
        self.document, self.boundary = plan.definition.model.document, plan.definition.boundary
        self.unmet: list[Unmet] = []
        self.file_digests: list[str] = []
        """Those of the secrets and configs that are bind mounts. An editor's new file reaches no running container."""

    @cached_property
    def holds_credentials(self) -> bool:
        """Whether the project's folder contains the cluster's data or the user's SSH keys."""
        paths = self.plan.place.data_directory, Path.home() / ".ssh"
        return any(path.resolve().is_relative_to(self.boundary.root) for path in paths)

    def take(self, path: str, default: Any = None) -> Any:
        """Remove a field such as ``HostConfig.CapAdd`` from the plan, and return what the service asks for."""
        part, name = path.split(".")
        document = self.config if part == "Config" else self.host_config
        document.pop(name, None)
        return self.model.get(path, default)

    def key_of(self, path: str) -> str:
        """Return the key that has set a field."""
        return self.model.keys_of(path)[-1]

    def append(self, field: str, value: object) -> None:
        self.host_config.setdefault(field, []).append(value)

    def warn(self, key: str, value: str, text: str) -> None:
        self.plan.dropped.append(Dropped(key, value, text))

    def ignore(self, key: str, value: object, reason: str) -> None:
        self.plan.dropped.append(ignored(key, value, reason))

    def refuse(self, key: str, value: object, reason: str) -> None:
        self.lack(key, f"{setting(key, value)}: {reason}")

    def lack(self, key: str, problem: str, outside: Path | None = None) -> None:
        """Like ``refuse``, with the whole text."""
        self.unmet.append(Unmet(self.plan.key, key, problem, outside))

    def fail(self, problem: str) -> NoReturn:
        raise DevError(f"service {self.plan.key}: {problem}")

    def ask(self, key: str, value: str = "") -> None:
        """Note a setting that needs approval."""
        if (privilege := Privilege(self.plan.key, key, value)) not in self.plan.privileges:
            self.plan.privileges.append(privilege)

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
