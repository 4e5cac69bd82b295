"""Finds the files that a container may have written, and gives each exactly one outcome."""

import asyncio
import enum
import hashlib
import stat
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from sextant._shared.cri.salvage import is_bytecode, module_of
from sextant._tools.project.copy_back import databases, names
from sextant._tools.project.copy_back.container import ContainerFiles, Digests, Listing
from sextant._tools.project.copy_back.declarations import Declarations

UNREADABLE = "unreadable"
"""Stands for the digest of a file that was listed, and could not be read."""


class Outcome(enum.Enum):
    COPIED = enum.auto()
    SET_ASIDE = enum.auto()
    DISPOSABLE = enum.auto()


@dataclass(frozen=True, slots=True)
class Item:
    """A file that must be kept. ``versions`` has its digest, and those of its logs if it is an SQLite database."""

    name: str
    outcome: Outcome
    versions: Digests
    size: int


@dataclass(frozen=True, slots=True)
class Survey:
    """One look at a container's sources. ``gaps`` are the paths that may hide further items, with the cause."""

    listing: Listing
    items: list[Item]
    gaps: dict[str, str]


@dataclass(frozen=True, slots=True)
class Accountant:
    """Decides on the files of one container. ``volumes`` are the paths that outlast it, each with a final slash."""

    declarations: Declarations
    volumes: tuple[str, ...] = ()
    is_of_command: bool = False
    """Whether the user's command has written the files, so that build output is wanted in the folder."""

    def outcome(self, name: str, listing: Listing) -> Outcome:
        """Decide whether a file is copied back, set aside or discarded. Only a declaration makes it disposable."""
        if self.declarations.is_disposable(name):
            return Outcome.DISPOSABLE
        mode = listing.files[name].mode
        if stat.S_ISLNK(mode) or not mode & stat.S_IRUSR or not names.is_plain(name) or names.is_protected(name):
            return Outcome.SET_ASIDE
        if self.declarations.is_data(name):
            return Outcome.COPIED
        is_output = not self.is_of_command and names.is_build_output(name, listing.files)
        if is_output or names.is_of_tools(name) or names.is_passing(name):
            return Outcome.SET_ASIDE
        return Outcome.COPIED

    async def survey(self, container: ContainerFiles, *, is_complete: bool) -> Survey:
        """Return the container's files to keep, changed or not. Without ``is_complete``, only those for the folder."""
        listing = await container.listing(with_dependencies=is_complete)
        wanted = {Outcome.COPIED, Outcome.SET_ASIDE} if is_complete else {Outcome.COPIED}
        parts = await _database_parts(container, listing)
        outcomes = await asyncio.to_thread(self._outcomes, listing, parts)
        outcomes |= dict.fromkeys(await _bytecode(container, listing, outcomes), Outcome.DISPOSABLE)
        groups = {name: _with_logs(name, parts) for name, outcome in outcomes.items() if outcome in wanted}
        versions = await _versions(container, listing, [part for group in groups.values() for part in group])
        items = []
        for name, group in sorted(groups.items()):
            if versions[name] != UNREADABLE or listing.is_touched(name):  # an image may have files for other users
                size = sum(listing.files[part].size for part in group)
                items.append(Item(name, outcomes[name], {part: versions[part] for part in group}, size))
        gaps = {
            name: cause
            for name, cause in listing.gaps.items()
            if not (self._is_in_volume(name) or self.declarations.is_disposable(name))
        }
        return Survey(listing, items, gaps)

    def _outcomes(self, listing: Listing, parts: Collection[str]) -> dict[str, Outcome]:
        """Return the outcome of each file.

        The ``parts`` of a database share its outcome, and have none of their own.
        """
        logged = {part.rpartition("-")[0] for part in parts}
        return {
            name: self.outcome(name, listing)
            for name in listing.files
            if name not in parts and (name in logged or _may_differ(name, listing)) and not self._is_in_volume(name)
        }

    def _is_in_volume(self, name: str) -> bool:
        return f"{name}/".startswith(self.volumes)


def has_image_digest(name: str, listing: Listing) -> bool:
    """Whether the supervisor records this file's digest at the start. It skips dependencies, which would take long."""
    return not names.is_of_tools(name) and "\n" not in name and _is_regular(name, listing)


def _may_differ(name: str, listing: Listing) -> bool:
    return listing.is_touched(name) or has_image_digest(name, listing)


def _is_regular(name: str, listing: Listing) -> bool:
    return name in listing.files and stat.S_ISREG(listing.files[name].mode)


def _with_logs(name: str, parts: Collection[str]) -> list[str]:
    return [name, *(name + suffix for suffix in databases.LOG_SUFFIXES if name + suffix in parts)]


async def _bytecode(container: ContainerFiles, listing: Listing, files: Collection[str]) -> list[str]:
    """Return those of the ``files`` that Python has compiled from a module beside them."""
    cached = [name for name in files if module_of(name) in listing.files and _is_regular(name, listing)]
    return [name for name, header in (await container.headers(cached)).items() if is_bytecode(header)]


async def _database_parts(container: ContainerFiles, listing: Listing) -> set[str]:
    """Return the files that SQLite keeps beside its databases."""
    owners = {name: name.rpartition("-")[0] for name in listing.files if name.endswith(databases.SUFFIXES)}
    owners = {
        name: owner for name, owner in owners.items() if _is_regular(name, listing) and _is_regular(owner, listing)
    }
    headers = await container.headers({*owners, *owners.values()})
    parts = {name for name, owner in owners.items() if databases.is_part(owner, name.removeprefix(owner), headers)}
    return {name for name in parts if owners[name] not in parts}


async def _versions(container: ContainerFiles, listing: Listing, files: Sequence[str]) -> Digests:
    """Return a digest for each file. A link cannot be rewritten, so the time of its creation identifies it."""
    links = {name: listing.files[name] for name in files if not _is_regular(name, listing)}
    versions = dict.fromkeys(files, UNREADABLE)
    versions |= {name: hashlib.sha256(ascii(tuple(entry)).encode()).hexdigest() for name, entry in links.items()}
    return versions | await container.digests([name for name in files if name not in links])
