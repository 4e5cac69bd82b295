"""What ``up`` and ``watch`` need of the backend of containers, which is built on them."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from sextant._tools.compose.backend import AnonymousVolumes, Backend, Service
from sextant._tools.compose.creation import Creation
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.engine.project import Container, Project


class EngineBackend(Backend[Container], Protocol):
    """See ``containers.backend`` for what each member promises."""

    inherited: Sequence[str]

    @property
    def project(self) -> Project: ...

    def chosen(self, definition: Definition, creation: Creation) -> list[str]: ...

    def with_inherited_dependencies(self, names: Sequence[str]) -> list[str]: ...

    def end_workloads(self, grace_seconds: int | None) -> None: ...

    def removing(
        self, services: Sequence[Service[Container]], volumes: AnonymousVolumes
    ) -> AbstractContextManager[None]: ...
