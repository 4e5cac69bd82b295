"""The rules of a Compose service's ``develop.watch``: what a change to a path sets off."""

import enum
from dataclasses import dataclass
from pathlib import Path


class WatchAction(enum.StrEnum):
    SYNC = "sync"
    REBUILD = "rebuild"
    RESTART = "restart"
    SYNC_RESTART = "sync+restart"
    SYNC_EXEC = "sync+exec"


@dataclass(frozen=True, slots=True)
class WatchRule:
    """One entry of ``develop.watch``. ``path`` is an absolute file or folder, and ``target`` its path in the container.

    ``ignore`` and ``include`` are patterns in the syntax of ``.dockerignore``, relative to ``path``.
    ``command`` is what ``sync+exec`` runs in the container.
    """

    path: Path
    action: WatchAction
    target: str = ""
    ignore: tuple[str, ...] = ()
    include: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
