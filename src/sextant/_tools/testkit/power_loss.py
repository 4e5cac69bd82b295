"""Power-loss simulation: computes the disk images that a trace of writes and syncs allows.

The model is a metadata-journaling file system such as ext4 or XFS. Synced data is safe. Of later writes, any subset of
sectors may survive, with zeros where a file grew without its data. Of directory changes since the last directory sync,
a prefix or any subset may survive; syncing a file does not make its name durable. Sectors are never torn.
"""

import random
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum

SECTOR = 512


class Step(Enum):
    """The kind of a traced operation on a file or the directory."""

    CREATE = "create"
    WRITE = "write"
    TRUNCATE = "truncate"
    SYNC = "sync"
    FAILED_SYNC = "failed sync"
    RENAME = "rename"
    DELETE = "delete"
    SYNC_DIRECTORY = "sync directory"


@dataclass(frozen=True, slots=True)
class DiskStep:
    """One step of a trace. ``offset`` is the new size of a truncated file; ``target`` the new name of a renamed one."""

    step: Step
    name: str = ""
    offset: int = 0
    data: bytes = b""
    target: str = ""


class Survival(Enum):
    """The policy for which unsynced data survives the power loss."""

    NOTHING = "nothing"
    EVERYTHING = "everything"
    ANY = "any subset"


@dataclass(slots=True)
class _File:
    synced: bytearray = field(default_factory=bytearray)
    unsynced: list[DiskStep] = field(default_factory=list)


class PowerLoss:
    """Simulates a power loss at a point in a trace. ``files`` is the initial content of the disk."""

    def __init__(
        self,
        steps: Iterable[DiskStep],
        rng: random.Random,
        survival: Survival = Survival.ANY,
        files: Mapping[str, bytes] | None = None,
    ) -> None:
        self._rng = rng
        self._survival = survival
        self._names = {name: _File(bytearray(content)) for name, content in (files or {}).items()}
        self._synced_names = dict(self._names)
        self._unsynced_names: list[DiskStep] = []
        self._files: dict[str, _File] = {}
        for step in steps:
            self._replay(step)

    def image(self) -> dict[str, bytes]:
        """Return the disk image after the power loss: each surviving file's content, by name."""
        names = dict(self._synced_names)
        changes = self._unsynced_names
        if self._survival is Survival.NOTHING:
            changes = []
        elif self._survival is Survival.ANY:
            if self._rng.random() < 0.5:
                changes = changes[: self._rng.randint(0, len(changes))]
            else:
                changes = [change for change in changes if self._rng.random() < 0.5]
        for change in changes:
            self._rename(names, change)
        return {name: bytes(self._content(file)) for name, file in names.items()}

    # the trace

    def _replay(self, step: DiskStep) -> None:
        if step.step in (Step.CREATE, Step.RENAME, Step.DELETE):
            if step.step is Step.CREATE:
                self._files[_identity(step)] = _File()
            self._rename(self._names, step)
            self._unsynced_names.append(step)
        elif step.step is Step.SYNC_DIRECTORY:
            self._synced_names = dict(self._names)
            self._unsynced_names = []
        else:
            file = self._names[step.name]
            if step.step is Step.SYNC:
                for written in file.unsynced:
                    _apply(file.synced, written)
                file.unsynced = []
            elif step.step is Step.FAILED_SYNC:
                # what it dropped is gone: the system takes those pages for clean, no later sync writes them
                self._survive(file.synced, file.unsynced)
                file.unsynced = []
            else:
                file.unsynced.append(step)

    def _rename(self, names: dict[str, _File], step: DiskStep) -> None:
        if step.step is Step.CREATE:
            names[step.name] = self._files[_identity(step)]
        elif step.step is Step.DELETE:
            names.pop(step.name, None)
        elif step.name in names:
            names[step.target] = names.pop(step.name)

    # the loss

    def _content(self, file: _File) -> bytearray:
        content = bytearray(file.synced)
        self._survive(content, file.unsynced)
        return content

    def _survive(self, content: bytearray, steps: list[DiskStep]) -> None:
        """Apply to ``content`` those of the unsynced ``steps`` that survive the power loss."""
        if self._survival is Survival.EVERYTHING:
            for step in steps:
                _apply(content, step)
        elif self._survival is Survival.ANY:
            in_any_order = self._rng.sample(steps, len(steps)) if self._rng.random() < 0.5 else steps
            for step in in_any_order:
                if step.step is Step.WRITE:
                    self._apply_some_sectors(content, step)
                elif self._rng.random() < 0.5:
                    _apply(content, step)

    def _apply_some_sectors(self, content: bytearray, step: DiskStep) -> None:
        share = self._rng.choice([0.0, 0.0, 0.5, 0.9, 1.0, 1.0])
        position = 0
        while position < len(step.data):
            end = min(len(step.data), position + SECTOR - (step.offset + position) % SECTOR)
            if self._rng.random() < share:
                _apply(content, DiskStep(Step.WRITE, step.name, step.offset + position, step.data[position:end]))
            position = end


def _identity(step: DiskStep) -> str:
    return f"{step.name}#{step.offset}"


def _apply(content: bytearray, step: DiskStep) -> None:
    if step.step is Step.TRUNCATE:
        del content[step.offset :]
        content.extend(bytes(step.offset - len(content)))
        return
    end = step.offset + len(step.data)
    if len(content) < end:
        content.extend(bytes(end - len(content)))
    content[step.offset : end] = step.data
