"""Carries out the outcomes of a container's changed files.

A changed file counts as left behind until it is durably stored, so a failure concerns one file and is never silent.
A file is taken, with its SQLite logs, only if they have the same digests before and after the read. What arrives is
therefore what a crash at one instant would have left, and SQLite recovers it.
"""

import asyncio
import enum
import hashlib
import stat
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from sextant._tools.project.copy_back import databases
from sextant._tools.project.copy_back.accounting import UNREADABLE, Accountant, Item, Outcome
from sextant._tools.project.copy_back.archives import Archives, bulk_warnings
from sextant._tools.project.copy_back.container import ContainerFiles, Digests, Execute, File, Listing
from sextant._tools.project.copy_back.declarations import FILE_NAME, Declarations
from sextant._tools.project.copy_back.folder import Folder, Present
from sextant._tools.project.copy_back.ignored import remember_ignored
from sextant._tools.project.copy_back.names import is_data, is_migration, listed, with_suffix
from sextant._tools.project.copy_back.sources import Sources
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.watching import CONFLICT_SUFFIX

MAX_FILE_BYTES = 256 << 20
_BATCH_BYTES = 64 << 20
_BATCH_FILES = 10_000
_ATTEMPTS = 3
_CHANGING = "still changing"
_NOT_READABLE = "not readable by the container's user"
_ABSENT = "absent"
_WITHHELD = (
    f"files that are not known to be data end in {CONFLICT_SUFFIX}: read and rename them, or the next container "
    f"starts without them. Listed under 'data' in {FILE_NAME}, or with SEXTANT_COPY_BACK=all, they get their own names"
)


class Occasion(enum.Enum):
    """When a copy is made. Files are set aside only once, as logs and caches change all the time."""

    ROUTINE = enum.auto()
    """The container stays, and keeps what does not go to the folder."""
    BEFORE_END = enum.auto()
    """The same, but what could not be set aside later counts as left behind now."""
    LAST = enum.auto()
    """The container writes no more, and its files are about to be deleted."""


class _Write(NamedTuple):
    """A file that is to be written under ``name``, in place of the version ``replaces``."""

    item: Item
    name: str
    file: File
    digest: str
    replaces: str


class CopyBack:
    """One copy from a container to the folder ``project``: by ``begin`` and ``finish``, or by ``collect``.

    With ``may_write_code``, any file that is not executable may be created or replaced. A container that
    ``is_rolled_back`` replaces none, as its predecessor goes on from the folder's versions.
    """

    def __init__(
        self,
        execute: Execute,
        sources: Sources,
        project: Path,
        *,
        may_write_code: bool = False,
        occasion: Occasion = Occasion.ROUTINE,
        is_rolled_back: bool = False,
    ) -> None:
        self._execute = execute
        self._sources = sources
        self._may_write_code = may_write_code
        self._occasion = occasion
        self._is_rolled_back = is_rolled_back
        self._folder = Folder(project, sources.folder)
        self._archives = Archives(self._folder)
        self._is_of_command = False
        self._before: Digests = {}
        self._shared: Digests = {}
        self._aside: Digests = {}
        self._causes: dict[str, str] = {}
        self._warnings: list[str] = []
        self.written: list[str] = []
        self.set_aside: dict[Path, list[str]] = {}
        """The new archives, with the names in each."""
        self.has_data = False
        """Whether the image has a database, or the container has at any time written a file for the folder."""

    @property
    def has_baseline(self) -> bool:
        """Whether ``collect`` has found a list of settled versions to compare with.

        A layer in which no application has run has none.
        """
        return bool(self._before)

    @property
    def left_behind(self) -> list[str]:
        """The changed files that are stored nowhere, and the folders that could not be listed."""
        return sorted(self._causes)

    @property
    def notes(self) -> list[str]:
        """The lines that tell the user where the files are."""
        notes = [f"set aside in {archive}: {listed(names)}" for archive, names in self.set_aside.items()]
        if not all(self._declarations.is_data(name) for names in self.set_aside.values() for name in names):
            notes.append(f"note: {FILE_NAME} can list such paths under 'data' or 'disposable'")
        if self.written:
            notes.append(f"copied to the project's folder: {listed(self.written)}")
        return notes

    async def begin(self) -> None:
        """Record the files' versions before a command runs, for ``finish`` to compare with."""
        self._is_of_command = True
        if is_last := self._occasion is Occasion.LAST:
            await self._container.mark_start()
        survey = await Accountant(self._declarations, is_of_command=True).survey(self._container, is_complete=is_last)
        self._before = {name: digest for item in survey.items for name, digest in item.versions.items()}

    async def finish(self) -> tuple[list[str], list[str]]:
        """Copy or set aside the files changed since ``begin``. Return their names in the folder, and warnings."""
        async with self._folder.turn():
            settled, self._shared = await self._container.versions("settled", "shared")
            await self._keep_all(Accountant(self._declarations, is_of_command=True), settles=bool(settled))
        return self._report()

    async def collect(self, mounts: Sequence[PurePosixPath] = ()) -> tuple[list[str], list[str]]:
        """Copy or set aside the files that are not settled, except those at ``mounts``.

        The result is as for ``finish``.
        """
        root = PurePosixPath(self._sources.path)
        volumes = [f"{mount.relative_to(root)}/" for mount in mounts if mount.is_relative_to(root)]
        async with self._folder.turn():
            self._before, self._shared, self._aside = await self._container.versions("settled", "shared", "aside")
            if self._before and not any(map(root.is_relative_to, mounts)):
                await self._keep_all(Accountant(self._declarations, tuple(volumes)), settles=True)
        return self._report()

    @property
    def _container(self) -> ContainerFiles:
        return ContainerFiles(self._execute, self._sources.path)

    @cached_property
    def _declarations(self) -> Declarations:
        return Declarations(self._folder.path)

    def _report(self) -> tuple[list[str], list[str]]:
        by_cause = defaultdict(list)
        for name, cause in self._causes.items():
            by_cause[cause].append(name)
        failures = [f"only the container has {listed(names)}: {cause}" for cause, names in by_cause.items()]
        return sorted(self.written), failures + list(dict.fromkeys(self._warnings))

    async def _keep_all(self, accountant: Accountant, *, settles: bool) -> None:
        self._shared = self._sources.databases | self._shared
        repeated: set[str] | None = None
        for _ in range(_ATTEMPTS):
            survey = await accountant.survey(self._container, is_complete=self._occasion is not Occasion.ROUTINE)
            due = [item for item in survey.items if repeated is None or item.name in repeated]
            changed = await asyncio.to_thread(list, filter(self._is_changed, due))
            self.has_data |= bool(self._shared) or any(item.outcome is Outcome.COPIED for item in changed)
            for name in repeated or ():
                del self._causes[name]
            self._causes |= survey.gaps | {item.name: _CHANGING for item in changed}
            for batch in batches(self._to_read(changed)):
                await self._keep(batch, survey.listing, settles=settles)
            repeated = {name for name, cause in self._causes.items() if cause in (_CHANGING, _NOT_READABLE)}
            if not repeated:
                break

    def _is_changed(self, item: Item) -> bool:
        if item.versions.items() <= self._before.items() or self._aside_versions(item).items() <= self._aside.items():
            return False
        if item.outcome is Outcome.SET_ASIDE:
            return not all(self._folder.has(name, digest) for name, digest in item.versions.items())
        return True

    def _aside_versions(self, item: Item) -> Digests:
        """Return an item's versions for the list ``aside``. They lapse if the project later declares it as data."""
        mark = "+data" if self._declarations.is_data(item.name) else ""
        return {name: digest + mark for name, digest in item.versions.items()}

    def _to_read(self, changed: Sequence[Item]) -> list[Item]:
        """Return the items that are read now, and note why others cannot be."""
        copied: list[Item] = []
        aside: list[Item] = []
        for item in changed:
            if UNREADABLE in item.versions.values():
                self._causes[item.name] = _NOT_READABLE
            elif item.size > MAX_FILE_BYTES:
                self._causes[item.name] = f"larger than {MAX_FILE_BYTES >> 20} MiB"
            elif item.outcome is Outcome.COPIED:
                copied.append(item)
            else:
                aside.append(item)
        self._warnings += bulk_warnings({item.name: item.size for item in aside})
        try:
            if aside:
                self._archives.require_room(item.size for item in aside)
        except OSError as error:
            self._fail(aside, error)
            return copied
        if self._occasion is Occasion.LAST:
            return copied + aside
        self._clear(aside)
        return copied

    async def _keep(self, batch: Sequence[Item], listing: Listing, *, settles: bool) -> None:
        items, files = await self._read_at_rest(batch, listing)
        writes = await asyncio.to_thread(self._plan_all, items, files)
        # First, so that file sync does not send them back over what the application writes next.
        announced = {write.name: write.digest for write in writes if write.digest != write.replaces}
        # The folder may have a recovered database already, whose digest is that of none of the container's files.
        recovered = {write.name: write.digest for write in writes if len(write.item.versions) > 1}
        await self._container.record("shared", announced | recovered)
        try:
            await asyncio.to_thread(self._write_all, writes, listing)
        finally:
            unwritten = announced.keys() - self.written
            await self._container.record("shared", {name: self._shared.get(name, _ABSENT) for name in unwritten})
        in_place = {write.name for write in writes if write.name == write.item.name} - self._causes.keys()
        if self._occasion is Occasion.LAST and (rest := [item for item in items if item.name in self._causes]):
            await asyncio.to_thread(self._archive, rest, files)
        if in_place:
            await asyncio.to_thread(remember_ignored, self._folder, in_place)
        if settles:
            await self._settle([item for item in items if item.name not in self._causes], in_place)

    async def _settle(self, stored: Sequence[Item], in_place: set[str]) -> None:
        """Record in the container which versions are stored, so that they are not copied again."""
        settled: Digests = {}
        aside: Digests = {}
        for item in stored:
            if item.name in in_place:
                settled |= item.versions
                aside |= dict.fromkeys(item.versions.keys() & self._aside.keys(), _ABSENT)
            else:
                aside |= self._aside_versions(item)
        await self._container.record("settled", settled)
        await self._container.record("aside", aside)

    async def _read_at_rest(self, batch: Sequence[Item], listing: Listing) -> tuple[list[Item], dict[str, File]]:
        """Return the items that have not changed since they were listed, and their files."""
        parts = [name for item in batch for name in item.versions]
        files = await self._container.read(parts)
        regular = [name for name in parts if stat.S_ISREG(listing.files[name].mode)]
        sqlite = (name for name in regular if name in files and files[name].content.startswith(databases.HEADER))
        new_logs = {name + suffix for name in sqlite for suffix in databases.LOG_SUFFIXES} - listing.files.keys()
        after = await self._container.digests([*new_logs, *regular])
        begun = {log.rpartition("-")[0] for log in new_logs if log in after}

        def is_same(name: str, digest: str) -> bool:
            if name not in files or files[name].is_link != stat.S_ISLNK(listing.files[name].mode):
                return False
            return files[name].is_link or digest == after.get(name) == _digest(files[name].content)

        def is_at_rest(item: Item) -> bool:
            return item.name not in begun and all(is_same(name, digest) for name, digest in item.versions.items())

        return await asyncio.to_thread(list, filter(is_at_rest, batch)), files

    def _plan_all(self, items: Sequence[Item], files: Mapping[str, File]) -> list[_Write]:
        writes = []
        for item in (item for item in items if item.outcome is Outcome.COPIED):
            try:
                writes.append(self._plan(item, files))
            except (OSError, DevError) as error:
                self._fail([item], error)
        return writes

    def _plan(self, item: Item, files: Mapping[str, File]) -> _Write:
        name = item.name
        file = files[item.name]
        if logs := {log.removeprefix(name): files[log].content for log in item.versions if log != name}:
            file = file._replace(content=databases.recovered(file.content, logs))
        digest = _digest(file.content)
        present = self._folder.look(name)
        if present.digest != digest and (objection := self._objection(name, file.content, present)):
            name, present = self._folder.name_beside(name, self._shared)
            self._warnings.append(objection)
        return _Write(item, name, file, digest, present.digest)

    def _objection(self, name: str, content: bytes, present: Present) -> str:
        """Return why a file cannot have its own name in the folder, or ""."""
        if not (self._is_of_command or present.digest) and self._shared.get(name, _ABSENT) != _ABSENT:
            return f"{name} stays deleted in the folder, although the container has changed it"
        if self._is_rolled_back and present.digest:
            return f"the folder keeps its own {name}, as the version that changed it was rolled back"
        renamed = self._shared.get(with_suffix(name, CONFLICT_SUFFIX))
        is_known = present.digest in ("", self._before.get(name), self._shared.get(name), renamed)
        if not is_known or (present.has_logs and content.startswith(databases.HEADER)):
            return f"the folder keeps its own {name}, which is not the version that the container changed"
        if present.is_executable:
            return f"the folder keeps its own {name}, which is executable"
        if self._may_write_code or self._declarations.is_data(name) or is_data(name):
            return ""
        return "" if not present.digest and is_migration(name, content) else _WITHHELD

    def _write_all(self, writes: Sequence[_Write], listing: Listing) -> None:
        for item, name, file, digest, replaces in writes:
            try:
                if digest != replaces:
                    self._folder.write(name, file.content, file.mode, listing.folder_modes, replaces)
                    self.written.append(name)
            except OSError as error:
                self._fail([item], error)
            else:
                self._clear([item])

    def _archive(self, items: Sequence[Item], files: Mapping[str, File]) -> None:
        """Store files in a new archive, and warn of those that were meant for the folder."""
        members = {name: files[name] for item in items for name in item.versions}
        try:
            self.set_aside[self._archives.add(members)] = list(members)
        except OSError as error:
            self._fail(items, error)
            return
        refused = (item.name for item in items if item.outcome is Outcome.COPIED)
        self._warnings += [f"{name} is not copied to the folder: {self._causes[name]}" for name in refused]
        self._clear(items)

    def _fail(self, items: Sequence[Item], error: OSError | DevError) -> None:
        cause = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        self._causes |= {item.name: cause for item in items}

    def _clear(self, items: Sequence[Item]) -> None:
        for item in items:
            del self._causes[item.name]


def batches(items: Sequence[Item]) -> Iterator[list[Item]]:
    """Divide items into batches that fit into memory."""
    batch: list[Item] = []
    size = 0
    for item in items:
        if batch and (size + item.size > _BATCH_BYTES or len(batch) == _BATCH_FILES):
            yield batch
            batch = []
            size = 0
        batch.append(item)
        size += item.size
    if batch:
        yield batch


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
