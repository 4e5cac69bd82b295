"""Decides from a project's files as whose they appear in a container, on a node with root. These functions block.

``dev``'s pods see a folder through the *shifting* map of ``shared_folders``. The containers of Docker's engine see the
stored ids. Either may find what the other has written, such as a database's files, and then gets a *swapping* map: the
ids that are in the folder appear as they did to their writer, and all others as they are. No file is ever changed.
"""

import contextlib
import itertools
import os
import stat
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from sextant._systems.containers.runtime.spec.shared_folders import FOREIGN_IDS, id_map

_MARK = "trusted.sextant.docker-owners.v1"
"""On what a container of the engine could write. Only root can set it, so no pod can ask for the machine's ids."""
_EXAMPLES = "trusted.sextant.shifted-files.v1"
"""The result of a folder's last search: a relative path for each pair of shifted ids, each ended by NUL."""
_MAX_SEARCHED_FILES = 100_000
_MAX_FILES = 4000
_MAX_FILES_PER_FOLDER = 200
_MAX_SWAPS = 30  # a map must fit into a page
_SYSTEM_FOLDERS = ("/proc", "/sys")
_ID_COUNT = (1 << 32) - 1


def mark(source: Path) -> None:
    """Note that a container may write a source. Search it for shifted ids, unless the last search still holds."""
    with contextlib.suppress(OSError):  # a file system without such attributes has no idmapped mounts either
        os.setxattr(source, _MARK, b"", os.XATTR_CREATE)
    if _is_marked(source) and _examples(source) is None:
        with contextlib.suppress(OSError):  # without room for the attribute, the sample decides
            os.setxattr(source, _EXAMPLES, _search(source))


def _search(source: Path) -> bytes:
    paths: dict[tuple[int, int], str] = {}
    for path, status in itertools.islice(_walk(source, None), _MAX_SEARCHED_FILES):
        if _is_shifted(status) and len(paths) < _MAX_SWAPS:
            paths.setdefault((status.st_uid, status.st_gid), path)
    return b"".join(os.fsencode(os.path.relpath(path, source)) + b"\0" for path in paths.values())


def _examples(source: Path) -> list[os.stat_result] | None:
    """Return the files that the last search has found, or None if there was none or one of them has changed."""
    try:
        paths = os.getxattr(source, _EXAMPLES).split(b"\0")[:-1]
        files = [(source / os.fsdecode(path)).lstat() for path in paths]
    except OSError:
        return None
    return files if all(map(_is_shifted, files)) else None


def _is_shifted(file: os.stat_result) -> bool:
    return file.st_uid in FOREIGN_IDS or file.st_gid in FOREIGN_IDS


def maps_for_pod(source: Path, owner: Sequence[int], user: Sequence[int], *, writes: bool) -> tuple[str, str] | None:
    """Return a mount's ``uid_map`` and ``gid_map``, if it needs any. ``owner`` and ``user`` are each a uid and gid."""
    if writes:  # the pod may store more shifted ids
        with contextlib.suppress(OSError):
            os.removexattr(source, _EXAMPLES)
    if _is_marked(source) and any(one.st_uid != owner[0] and one.st_uid not in FOREIGN_IDS for one in sample(source)):
        return maps_for_container(source, owner, user, writes=writes)
    status = source.stat()
    return id_map(owner[0], user[0], status.st_uid), id_map(owner[1], user[1], status.st_gid)


def maps_for_container(
    source: Path, owner: Sequence[int], user: Sequence[int], *, writes: bool
) -> tuple[str, str] | None:
    """Return the same for a container of the engine."""
    files = sample(source) + (_examples(source) or [])
    uids, gids = [one.st_uid for one in files], [one.st_gid for one in files]
    is_shifted = any(map(_is_shifted, files))
    # A shifting map stores the files of the container's user as the owner's, which leaves no other trace.
    is_stranger = user[0] not in (0, *uids)
    is_locked_out = is_stranger and any(one.st_uid == owner[0] and denies(one, user[1], writes=writes) for one in files)
    if not (is_shifted or is_locked_out):
        return None
    return swapping_map(owner[0], user[0], uids), swapping_map(owner[1], user[1], gids)


def swapping_map(owner: int, user: int, stored: Sequence[int]) -> str:
    """Return a map of all ids, in which those ``stored`` appear as in ``id_map``. The first is the mounted folder's."""
    shown = {owner: 0 if stored[0] == FOREIGN_IDS.start + user else user}
    for number in stored:
        if number in FOREIGN_IDS and number - FOREIGN_IDS.start not in shown.values() and len(shown) < _MAX_SWAPS:
            shown.setdefault(number, number - FOREIGN_IDS.start)
    displaced = sorted(set(shown.values()) - shown.keys())
    vacant = sorted(shown.keys() - set(shown.values()))
    shown.update(zip(displaced, vacant, strict=True))
    lines = [f"{number} {other} 1\n" for number, other in shown.items()]
    return "".join([*lines, *_identity_around(shown)])


def _identity_around(numbers: Collection[int]) -> Iterator[str]:
    for before, after in itertools.pairwise([-1, *sorted(numbers), _ID_COUNT]):
        if length := after - before - 1:
            yield f"{before + 1} {before + 1} {length}\n"


def denies(file: os.stat_result, group: int, *, writes: bool) -> bool:
    granted = file.st_mode >> 3 if file.st_gid == group else file.st_mode
    return not granted & (stat.S_IWOTH if writes else stat.S_IROTH)


def _is_marked(source: Path) -> bool:
    with contextlib.suppress(OSError):
        return _MARK in os.listxattr(source)
    return False


def holds_files(source: Path) -> bool:
    """Whether a source is no socket or device, whose owner and group decide who may use it."""
    return (source.is_dir() or source.is_file()) and not any(map(source.is_relative_to, _SYSTEM_FOLDERS))


def sample(source: Path, without: Collection[Path] = ()) -> list[os.stat_result]:
    """Return the status of a path, and of the files nearest below it on its file system, except those ``without``."""
    nearest = itertools.islice(_walk(source, _MAX_FILES_PER_FOLDER, _identities(without)), _MAX_FILES)
    return [source.stat(), *(status for _, status in nearest)]


def has_files_of(source: Path, uids: Collection[int], without: Collection[Path]) -> bool:
    """Whether a search below a path, which leaves out the paths ``without``, finds a file of one of the ``uids``."""
    searched = itertools.islice(_walk(source, None, _identities(without)), _MAX_SEARCHED_FILES)
    return any(status.st_uid in uids for _, status in searched)


def _identities(paths: Collection[Path]) -> set[tuple[int, int]]:
    """Return the devices and inodes of the paths that exist. Unlike a path, these also match a mount of the folder."""
    identities = set()
    for path in paths:
        with contextlib.suppress(OSError):
            identities.add(_identity(path.stat()))
    return identities


def _identity(file: os.stat_result) -> tuple[int, int]:
    return file.st_dev, file.st_ino


def _walk(
    source: Path, max_per_folder: int | None, without: Collection[tuple[int, int]] = ()
) -> Iterator[tuple[str, os.stat_result]]:
    device = source.stat().st_dev
    folders = deque([str(source)])
    while folders:
        for path, status in _entries(folders.popleft(), max_per_folder):
            if status.st_dev == device and _identity(status) not in without:
                yield path, status
                if stat.S_ISDIR(status.st_mode):
                    folders.append(path)


def _entries(folder: str, limit: int | None) -> Iterator[tuple[str, os.stat_result]]:
    with contextlib.suppress(OSError), os.scandir(folder) as entries:  # it may be a file, or gone by now
        for entry in itertools.islice(entries, limit):
            if entry.name not in (".git", "node_modules"):
                with contextlib.suppress(FileNotFoundError):
                    yield entry.path, entry.stat(follow_symlinks=False)
