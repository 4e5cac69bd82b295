"""What a command knows of its project before it asks the cluster."""

import os
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._cluster.layout import Layout
from sextant._tools.compose.definition import Choice, Definition, is_true
from sextant._tools.compose.output import Output
from sextant._tools.compose.settings import Settings

if TYPE_CHECKING:
    from sextant._tools.project.trust.approval import Trust


def choice_of(settings: Settings) -> Choice:
    return Choice(
        settings.files,
        settings.project_name,
        settings.project_directory,
        settings.profiles,
        settings.env_files,
        settings.allowed_paths,
        has_v1_names=settings.compatibility,
        has_all_resources=settings.all_resources,
    )


class Context:
    """``settings`` are the flags before the verb. A project that has Compose files gets a ``definition``."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.choice = choice_of(settings)
        self.folder = Path(self.choice.directory).resolve()
        self.layout = Layout(settings.data_dir)
        self.output = Output(settings)
        self.definition: Definition | None = None
        self.former_folder = ""
        """The folder that its record names, if that has gone and this folder's project is like it."""

    @property
    def name(self) -> str:
        """Compose's name for the project."""
        return self.definition.name if self.definition else ""

    @property
    def trust(self) -> Trust:
        from sextant._tools.project.trust.asking import trust_at_terminal

        settings = self.settings
        return trust_at_terminal(
            allowed_paths=settings.allowed_paths,
            approves_all=settings.approves_all,
            is_strict=settings.is_strict,
            yes_flag="--yes, as in 'sextant compose --yes up'",
        )

    def is_set(self, variable: str) -> bool:
        variables = self.definition.model.variables if self.definition else os.environ
        return is_true(variables.get(variable, ""))

    def is_chosen(self, service: str, names: Collection[str]) -> bool:
        """Whether a service is named, or active if none is named."""
        return service in names if names else not self.definition or service in self.definition.services

    def is_muted(self, service: str) -> bool:
        """Whether a service has ``attach: false``, so that its output is printed only if it is asked for."""
        return self.definition is not None and self.definition.services.get(service, {}).get("attach") is False

    def is_orphan(self, service: str) -> bool:
        return self.definition is not None and not self.definition.has(service)


def assignments(context: Context, words: Iterable[str]) -> dict[str, str]:
    """Read ``NAME=VALUE``, and ``NAME`` for a variable of the shell or of ``.env``, which is left out if unset."""
    known = context.definition.model.variables if context.definition else os.environ
    parts = (word.partition("=") for word in words)
    return {name: value if equals else known[name] for name, equals, value in parts if equals or name in known}
