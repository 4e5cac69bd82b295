"""Copies what is written into a container's sources, such as a migration or a database, to the project's folder.

A project without a Dockerfile is written to run in its folder, but runs in a copy. The copy's files are compared by
digest before and after the command. One that has changed replaces the folder's file only if that is a version which the
container has had; otherwise it is stored beside it. The container is not trusted: it can write neither hidden files
nor through links, makes nothing executable, and deletes nothing. No list could name all that make, pytest or an editor
runs, so only data and new migrations get their own names, unless the user asks for more.

The application's own writes have no before and after. For them the container lists its *settled* versions: those of the
image, of syncs and of earlier copies. A file is taken, with its SQLite logs, only if they are the same in a listing
before and after, so what arrives is what a crash at one instant would have left, and SQLite recovers it.
"""

import asyncio
import contextlib
import fcntl
import hashlib
import io
import os
import sqlite3
import stat
import tarfile
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath

import msgspec

from sextant.dev._written_files import DATABASE_SUFFIXES, is_build_output, is_data, is_migration, is_source
from sextant.dev.errors import DevError
from sextant.foundation._waiting import Patience
from sextant.foundation.clock import SystemClock
from sextant.foundation.files import write_atomic

CONFLICT_SUFFIX = ".from-container"
_MAX_DATABASES = 32
_WRITE_AHEAD_LOG = "-wal"
_JOURNAL = "-journal"
_LOGS = (_WRITE_AHEAD_LOG, _JOURNAL)
_JOURNAL_MAGIC = bytes.fromhex("d9d505f920a163d7")
_ATTEMPTS = 3
_TURN_SECONDS = 120

Execute = Callable[[Sequence[str], bytes], Awaitable[bytes]]
"""Runs the supervisor in the container with arguments and input, and returns its output."""
Digests = dict[str, str]
"""SHA-256 digests by file name."""


class Sources(msgspec.Struct, frozen=True):
    """Says that a container's ``path`` is a copy of ``folder``, which is relative to the project's.

    ``databases`` are the versions in the image, as the application may change them before any command runs.
    """

    path: str
    folder: str
    databases: Digests = {}


def copy_scope() -> str:
    if (scope := os.environ.get("SEXTANT_COPY_BACK", "").lower()) not in ("", "all", "none"):
        raise DevError("SEXTANT_COPY_BACK must be 'all', 'none' or empty")
    return scope


def database_digests(folder: Path, snapshot: Mapping[Path, Sequence[int]]) -> Digests:
    """Return the digests of the SQLite databases that are still as in the ``snapshot`` of a build."""
    digests = {}
    for file in sorted(file for file in snapshot if file.suffix in DATABASE_SUFFIXES)[:_MAX_DATABASES]:
        with contextlib.suppress(OSError):  # without a digest, the file is never replaced
            digest = _digest_of(file)
            if file.stat().st_mtime_ns == snapshot[file][0] and str(file).isprintable():
                digests[str(file.relative_to(folder))] = digest
    return digests


class CopyBack:
    """Copies from one container to the folder ``project``: by ``begin`` and ``finish``, or by ``collect``.

    With ``may_write_code``, any file that is not executable may be created or replaced.
    """

    def __init__(self, execute: Execute, sources: Sources, project: Path, *, may_write_code: bool = False) -> None:
        self._may_write_code = may_write_code
        self._execute = execute
        self._sources = sources
        self._project = project
        self._before: Digests = {}
        self._replaced: Digests = {}
        self.written: list[str] = []
        self.left_behind: list[str] = []
        """The changed files that ``finish`` could store under no name."""
        self.has_data = False
        """Whether ``collect`` has found a database, or a file that the container has written at any time."""

    @property
    def has_baseline(self) -> bool:
        """Whether ``collect`` has found the settled versions. A layer in which no application has run has none."""
        return bool(self._before)

    async def begin(self) -> None:
        self._before = await self._list()

    async def finish(self) -> tuple[list[str], list[str]]:
        """Copy the files that have changed. Return their names in the folder, and warnings."""
        async with _turn(self._project):
            listing = await self._list()
            return await self._copy(self._changed(listing), listing, await self._shared())

    async def collect(self, mounts: Sequence[PurePosixPath] = ()) -> tuple[list[str], list[str]]:
        """Copy the files that are not settled, except build output and those at ``mounts``. Return as ``finish``."""

        def is_own(name: str) -> bool:
            path = PurePosixPath(self._sources.path, name)
            return not is_build_output(name) and not any(map(path.is_relative_to, mounts))

        async with _turn(self._project):
            self._before = self._parse(await self._execute(["settle"], b""))
            listing = await self._list() if self._before else {}
            changed = set(filter(is_own, self._changed(listing)))
            shared = await self._shared()
            self.has_data = bool(changed or shared)
            return await self._copy(changed, listing, shared, keeps_deletions=True)

    def _changed(self, listing: Digests) -> set[str]:
        logs = {name + suffix for name in listing for suffix in _LOGS}
        return {name for name in listing.keys() - logs if not _with_logs(name, listing).items() <= self._before.items()}

    async def _shared(self) -> Digests:
        return self._sources.databases | self._parse(await self._execute(["share"], b""))

    async def _copy(
        self, names: set[str], listing: Digests, shared: Digests, *, keeps_deletions: bool = False
    ) -> tuple[list[str], list[str]]:
        if not names:
            return [], []
        files, versions = await self._fetch_at_rest(names, listing)
        warnings = [f"{name} is not copied to the folder yet, as it keeps changing" for name in self.left_behind]
        plan, conflicts = await asyncio.to_thread(self._plan, files, shared, keeps_deletions=keeps_deletions)
        # First, so that file sync does not send them back over what the application writes next.
        await self._record("share", _digests(plan))
        try:
            await asyncio.to_thread(self._write, plan)
        finally:
            if unwritten := plan.keys() - self.written:
                await self._record("share", {name: shared.get(name, "absent") for name in unwritten})
        copied = (_with_logs(name, versions) for name in files if name not in self.left_behind)
        await self._record("settle", {name: digest for group in copied for name, digest in group.items()})
        return sorted(plan), warnings + conflicts

    async def _record(self, command: str, versions: Digests) -> None:
        lines = (f"{digest}  {self._sources.path}/{name}\n" for name, digest in versions.items())
        await self._execute([command], "".join(lines).encode())

    async def _fetch_at_rest(self, names: set[str], listing: Digests) -> tuple[dict[str, bytes], Digests]:
        """Return the files that did not change while they were read, and the versions that they are made of."""
        files: dict[str, bytes] = {}
        versions: Digests = {}
        for _ in range(_ATTEMPTS):
            fetched = await self._fetch(part for name in names for part in _with_logs(name, listing))
            read = await asyncio.to_thread(_digests, fetched)
            earlier, listing = listing, await self._list()
            for name in names:
                if _with_logs(name, earlier) == _with_logs(name, read) == _with_logs(name, listing):
                    files[name] = await asyncio.to_thread(_recovered, name, fetched)
                    versions |= _with_logs(name, read)
            if not (names := (names & listing.keys()) - files.keys()):
                break
        self.left_behind += sorted(names)
        return files, versions

    async def _list(self) -> Digests:
        return self._parse(await self._execute(["list_sources", self._sources.path], b""))

    def _parse(self, output: bytes) -> Digests:
        """Read lines as ``sha256sum`` prints them."""
        entries = (line.partition(f"  {self._sources.path}/") for line in os.fsdecode(output).split("\n"))
        return {name: digest for digest, _, name in entries if is_source(name)}

    async def _fetch(self, names: Iterable[str]) -> dict[str, bytes]:
        wanted = {f"./{name}": name for name in names}
        data = await self._execute(["pack", self._sources.path], "".join(f"{path}\0" for path in wanted).encode())
        files = {}
        try:
            with tarfile.open(fileobj=io.BytesIO(data), mode="r:", ignore_zeros=True) as archive:
                for member in archive:
                    if member.name in wanted and member.isreg() and not member.issparse():
                        files[wanted.pop(member.name)] = data[member.offset_data : member.offset_data + member.size]
        except tarfile.TarError as error:
            raise DevError(f"the container's archive cannot be read: {error}") from error
        return files

    def _plan(
        self, files: Mapping[str, bytes], shared: Digests, *, keeps_deletions: bool
    ) -> tuple[dict[str, bytes], list[str]]:
        """Return the contents to write, by their names in the folder, and warnings."""
        plan, warnings = {}, []
        has_withheld_code = False
        for name, content in sorted(files.items()):
            try:
                with self._place(name) as file:
                    present = _digest_of(file)
                    is_executable = _is_executable(file)
                    is_open = _is_open(file)
            except OSError as error:
                warnings.append(f"{name} is not copied to the folder: {error.strerror or error}")
                self.left_behind.append(name)
                continue
            if present == hashlib.sha256(content).hexdigest():
                continue
            if keeps_deletions and not present and shared.get(name, "absent") != "absent":
                plan[self._name_beside(name, shared)] = content
                warnings.append(f"{name} stays deleted in the folder, although the container has changed it")
            elif is_open or present not in ("", self._before.get(name), shared.get(name)):
                plan[self._name_beside(name, shared)] = content
                warnings.append(f"the folder keeps its own {name}, which is not the version that the container changed")
            elif is_executable:
                plan[self._name_beside(name, shared)] = content
                warnings.append(f"the folder keeps its own {name}, which is executable")
            elif self._may_write_code or is_data(name) or (not present and is_migration(name, content)):
                plan[name] = content
                self._replaced[name] = present
            else:
                plan[self._name_beside(name, shared)] = content
                has_withheld_code = True
        if has_withheld_code:
            warnings.append(
                f"files that this machine might run end in {CONFLICT_SUFFIX}: read and rename them. "
                "With SEXTANT_COPY_BACK=all, they get their own names"
            )
        return plan, warnings

    def _name_beside(self, name: str, shared: Digests) -> str:
        """Return a name for the container's version of a file: a free one, or one that holds its earlier version."""
        candidate, number = name + CONFLICT_SUFFIX, 1
        while True:
            with self._place(candidate) as file:
                if not (file.is_symlink() or _is_executable(file)) and _digest_of(file) in ("", shared.get(candidate)):
                    return candidate
            number += 1
            candidate = f"{name}.{number}{CONFLICT_SUFFIX}"

    def _write(self, plan: Mapping[str, bytes]) -> None:
        for name, content in plan.items():
            with self._place(name) as file:
                if name in self._replaced and self._replaced[name] != _digest_of(file):
                    raise DevError(f"{name} was edited in the folder meanwhile")
                is_regular = file.is_file() and not file.is_symlink()
                write_atomic(file, content, file.stat().st_mode & 0o777 if is_regular else 0o644)
                self.written.append(name)
                _give_to_owner_of_parent(file)

    @contextlib.contextmanager
    def _place(self, name: str) -> Iterator[Path]:
        """Make the folders of a file, and yield a path to it that no link can redirect."""
        relative = PurePosixPath(self._sources.folder, name)
        if not is_source(str(relative)):
            raise DevError(f"{str(relative)!r} is not among the project's sources")
        with contextlib.ExitStack() as opened:
            path = self._project
            for part in relative.parts:
                with contextlib.suppress(FileExistsError):
                    path.mkdir()
                    _give_to_owner_of_parent(path)
                descriptor = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW)
                opened.callback(os.close, descriptor)
                path = Path(f"/proc/self/fd/{descriptor}", part)
            yield path


@contextlib.asynccontextmanager
async def _turn(folder: Path) -> AsyncIterator[None]:
    """Wait until no other process copies to a folder, as ``dev`` may while a command ends."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        patience = Patience(SystemClock(), _TURN_SECONDS)
        while not _try_lock(descriptor):
            await patience.sleep_or_raise(DevError(f"another process keeps {folder} locked"))
        yield
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:  # where folders have no locks, a race ends in a needless conflict
        return not isinstance(error, BlockingIOError)
    return True


def _with_logs(name: str, digests: Digests) -> Digests:
    return {name + suffix: digests[name + suffix] for suffix in ("", *_LOGS) if name + suffix in digests}


def _digests(files: Mapping[str, bytes]) -> Digests:
    return {name: hashlib.sha256(content).hexdigest() for name, content in files.items()}


def _is_open(database: Path) -> bool:
    """Whether SQLite would apply a log of this machine to a file that takes the place of ``database``."""
    journal = Path(f"{database}{_JOURNAL}")
    return os.path.lexists(f"{database}{_WRITE_AHEAD_LOG}") or (journal.is_file() and journal.stat().st_size > 0)


def _is_executable(file: Path) -> bool:
    return file.is_file() and bool(file.stat().st_mode & 0o111)


def _digest_of(file: Path) -> str:
    """Return the digest of a regular file, or "" if nothing has its name."""
    if not os.path.lexists(file):
        return ""
    if not stat.S_ISREG(file.lstat().st_mode):
        raise OSError("in the folder it is no regular file")
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def _give_to_owner_of_parent(path: Path) -> None:
    if os.geteuid() == 0:
        parent = path.parent.stat()
        os.chown(path, parent.st_uid, parent.st_gid, follow_symlinks=False)


def _recovered(name: str, files: Mapping[str, bytes]) -> bytes:
    """Return a file. An SQLite database with logs becomes one that holds exactly its committed transactions."""
    logs = {suffix: files[name + suffix] for suffix in _LOGS if name + suffix in files}
    if not logs:
        return files[name]
    if logs.get(_JOURNAL, b"").endswith(_JOURNAL_MAGIC):  # it names a super-journal, which SQLite would delete here
        raise DevError(f"{name} is in a transaction over several databases")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "database")
        file.write_bytes(files[name])
        for suffix, log in logs.items():
            Path(f"{file}{suffix}").write_bytes(log)
        try:
            with contextlib.closing(sqlite3.connect(file)) as connection:
                connection.execute("PRAGMA schema_version").fetchall()  # the first read rolls a journal back
                connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        except sqlite3.Error as error:
            raise DevError(f"{name} cannot be read: {error}") from error
        return file.read_bytes()
