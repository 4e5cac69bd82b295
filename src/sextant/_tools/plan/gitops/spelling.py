"""Keeps the file systems of macOS and Windows from changing a plan: Argo CD and Flux read a commit on Linux."""

import re
import sys
from functools import lru_cache
from pathlib import Path

from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError

_MAY_IGNORE_CASE = sys.platform != "linux"
_IS_WINDOWS = sys.platform == "win32"
_SPECIAL_ON_WINDOWS = re.compile(
    r"[:\\]|[. ]$|^(aux|con|conin\$|conout\$|nul|prn|(com|lpt)[\d¹²³]) *(\.|$)", re.IGNORECASE
)


def require_exact_case(base: Path, name: str) -> None:
    """Refuse a path that exists only because the file system ignores letter case."""
    if not _MAY_IGNORE_CASE:
        return
    for part in name.split("/"):
        if not (base / part).exists():
            return
        stored = _entries(base, base.stat().st_mtime_ns).get(part.casefold())
        if stored and part not in stored:
            raise RenderError(f"{name}: no such file on Linux, where {part} is not {stored[0]}")
        base /= part


@lru_cache(maxsize=256)
def _entries(folder: Path, _modified: int) -> dict[str, list[str]]:
    entries: dict[str, list[str]] = {}
    if folder.is_dir():
        for path in folder.iterdir():
            entries.setdefault(path.name.casefold(), []).append(path.name)
    return entries


def require_storable(folder: Path, name: str) -> None:
    """Refuse to write a file that would become another: a device, a stream, or its namesake in another letter case."""
    if _IS_WINDOWS and any(map(_SPECIAL_ON_WINDOWS.search, name.split("/"))):
        raise UnavailableError(f"Windows cannot store a file named {name!r:.200}")
    if _MAY_IGNORE_CASE and (folder / name).exists():
        _entries.cache_clear()  # the folder may have changed within one tick of the clock
        try:
            require_exact_case(folder, name)
        except RenderError:
            raise UnavailableError(f"this file system cannot tell {name!r:.200} from a name in another case") from None


def make_link(link: Path, target: str) -> None:
    if not _IS_WINDOWS:
        link.symlink_to(target)
    elif Path(target).anchor:  # to look at a network share is to log in to it
        raise UnavailableError(f"the link {link.name} leads outside the repository")
    else:
        try:
            link.symlink_to(Path(target), target_is_directory=(link.parent / target).is_dir())
        except OSError as error:
            raise UnavailableError(f"cannot make the link {link.name}: Windows needs Developer Mode for it") from error
