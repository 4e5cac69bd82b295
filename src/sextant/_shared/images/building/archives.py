"""Leaves the folders that an archive implies to root after ``ADD --chown``, as BuildKit does.

buildah gives them the named owner too. So they are made first, each by a ``COPY`` of an empty folder, which leaves a
folder that exists as it is.
"""

import json
import lzma
import posixpath
import tarfile
import zlib
from pathlib import Path, PurePosixPath

from sextant._shared.images.building.context_copy import paths_matching
from sextant._shared.images.building.dockerfile import Instruction, Scope, paths_of
from sextant._shared.images.building.features import USE_BUILDKIT
from sextant._shared.images.building.variables import escaped, evaluate, expand
from sextant._shared.images.building.workdirs import Workdirs
from sextant._shared.images.errors import InvalidArgumentError

_MAX_ADDED_STEPS = 30


def with_implied_folders(
    step: Instruction, scope: Scope, context: Path, workdirs: Workdirs, place: Path
) -> list[Instruction]:
    """Return an instruction of the Dockerfile at ``place``, after the steps that it needs."""
    owner = next((flag for flag in step.flags if flag.startswith("--chown=")), "")
    is_for_root = expand(owner, scope.variables).removeprefix("--chown=") in ("", "0", "0:0", "root", "root:root")
    if step.keyword != "ADD" or step.heredocs or is_for_root:
        return [step]
    *sources, destination = [evaluate(word, scope.variables) for word in paths_of(step)] or [""]
    files = [context / name for source in sources for name in paths_matching(context, source)]
    implied = {folder for file in files for folder in _implied_folders(file)}
    deepest = sorted(implied.difference(*(folder.parents for folder in implied)))
    if not deepest:
        return [step]
    if len(deepest) > _MAX_ADDED_STEPS:
        raise InvalidArgumentError(
            f"{place}:{step.line}: buildah would give the folders that the archive does not list to the owner of "
            f"--chown: pack the archive with its folders, or {USE_BUILDKIT}"
        )

    def make(folder: str, *flags: str) -> Instruction:
        paths = json.dumps(["folder/", f"{escaped(folder.rstrip('/'))}/"], ensure_ascii=False)
        return Instruction(step.line, "COPY", (workdirs.empty_source(), *flags), paths)

    return [make(destination, owner), *(make(posixpath.join(destination, folder)) for folder in deepest), step]


def _implied_folders(file: Path) -> set[PurePosixPath]:
    """Return the folders above an archive's entries that have no entries themselves; none if it is no archive."""
    if not file.is_file():
        return set()
    try:
        with tarfile.open(file) as archive:
            entries = {PurePosixPath(posixpath.normpath(f"/{name}").lstrip("/")) for name in archive.getnames()}
    except (
        tarfile.TarError,
        EOFError,
        OSError,
        zlib.error,
        lzma.LZMAError,
    ):  # buildah copies it, or reports the damage
        return set()
    return {parent for entry in entries for parent in entry.parents[:-1]} - entries
