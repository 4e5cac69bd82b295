"""What a project's workloads leave for the containers that follow them. See docs/format/docker.md.

Once the workloads are gone, nothing in the cluster tells their host names, or which dangling volumes were their last.
So ``down`` and a takeover first write that to a file.
"""

import json
from pathlib import Path
from typing import NamedTuple, Protocol

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files import presence
from sextant._tools.compose.errors import RefusalError

_FORMAT_VERSION = 1


class Project(Protocol):
    """A project in either form, with the name and namespace of its record."""

    layout: Layout

    @property
    def place(self) -> tuple[str, str] | None: ...


class FormerService(NamedTuple):
    """A service's workload. ``volumes`` has the UID of each anonymous volume's claim, by the claim's name."""

    hostname: str
    volumes: dict[str, str]


def read_former_services(project: Project) -> dict[str, FormerService]:
    file = _file(project)
    if not presence.exists(file):
        return {}
    try:
        stored = json.loads(file.read_bytes())
        if stored["version"] == _FORMAT_VERSION:
            return {key: FormerService(one["hostname"], one["volumes"]) for key, one in stored["services"].items()}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        problem = f"cannot read {file}, which has the host names and anonymous volumes of former workloads: {error}"
        raise RefusalError(f"{problem}. To go on without them, delete it") from error
    raise RefusalError(f"{file} is not of version {_FORMAT_VERSION}: use the Sextant that wrote it, or delete it")


def write_former_services(project: Project, services: dict[str, FormerService]) -> None:
    from sextant._shared.foundation.files.atomic import make_dir, write_atomic

    file = _file(project)
    make_dir(file.parent)
    stored = {key: service._asdict() for key, service in services.items()}
    write_atomic(file, json.dumps({"version": _FORMAT_VERSION, "services": stored}))


def forget_volumes(project: Project, names: list[str]) -> None:
    """Let the services ``names``, or all, begin with new anonymous volumes."""
    services = read_former_services(project)
    chosen = {key: one for key, one in services.items() if one.volumes and (key in names or not names)}
    if chosen:
        write_former_services(project, services | {key: one._replace(volumes={}) for key, one in chosen.items()})


def _file(project: Project) -> Path:
    assert project.place is not None, "it has been deployed"
    name, namespace = project.place
    return project.layout.root / "former-services" / f"{namespace}.{name}.json"
