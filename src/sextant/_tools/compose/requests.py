"""The records that commands pass to a backend, and get from it."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import NamedTuple


class Process(NamedTuple):
    """The process of ``exec`` or ``run``. What is empty is as the container or its service has it."""

    command: Sequence[str]
    env: Mapping[str, str]
    user: str
    workdir: str
    has_stdin: bool
    has_terminal: bool
    is_detached: bool
    is_privileged: bool = False


class Run(NamedTuple):
    """A one-off container. Without a ``name`` it gets a new one, and an ``entrypoint`` of None is the service's."""

    service: str
    process: Process
    name: str
    entrypoint: Sequence[str] | None
    is_removed: bool
    uses_aliases: bool


class Copy(NamedTuple):
    """Two paths, of which the local one may be ``-`` for a tar stream."""

    source: str
    destination: str
    keeps_owners: bool
    follows_link: bool


class TakeDown(NamedTuple):
    """What ``down`` removes beside containers. ``images`` is "", ``local`` or ``all``."""

    services: Sequence[str]
    """The named ones. Without any, it is the whole project."""
    deletes_volumes: bool
    images: str


class Image(NamedTuple):
    """A container's image. ``name`` is Compose's for it, and ``created`` is in RFC 3339."""

    id: str
    name: str
    platform: str
    size: int
    created: str | None


class Usage(NamedTuple):
    """What a container uses. The pairs are bytes in and out. What was not measured is None."""

    cores: float | None
    memory: int | None
    memory_limit: int
    network: tuple[int, int] | None
    disk: tuple[int, int] | None
    processes: int | None


class Event(NamedTuple):
    """Something that has happened to a replica, such as ``start`` or ``die``."""

    time: datetime
    action: str
    container_id: str
    service: str
    attributes: Mapping[str, str]
