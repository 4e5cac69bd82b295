"""The advice for a file that the user may not open, because a rootless container has changed its owner."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._cluster.invocation import to_type

if TYPE_CHECKING:  # it would slow down every `compose up`
    from sextant._shared.cri.folder_users import FolderService


def with_reclaim_advice(message: str, path: str | Path) -> str:
    """Add the remedy to the message of a denial, if one of the user's rootless containers has taken ``path``."""
    if sys.platform == "linux":
        from sextant._cluster.rootless.support import taken_folder

        if folder := taken_folder(Path(path).absolute()):
            return f"{message}\na container owns files in {folder}: '{to_type('reclaim', str(folder))}' gives them back"
    return message


def taken_folder_warnings(service: FolderService) -> Iterator[str]:
    """Yield a warning for each folder in which files under a subordinate id may prevent keeping a service's user."""
    if sys.platform == "linux":
        from sextant._cluster.rootless.support import id_range
        from sextant._systems.containers.runtime.pods.kept_user_choice import kept_uids
        from sextant._systems.containers.runtime.pods.owners import has_files_of

        (first, size), name = id_range("subuid"), service.user.partition(":")[0]
        stored = [first + int(name) - 1] if name.isdecimal() else range(first, first + size)  # a name is the image's
        for folder in (Path(path) for path, is_writable in service.folders.items() if is_writable):
            is_users_own = folder.exists() and folder.stat().st_uid == os.geteuid()
            if is_users_own and not kept_uids(folder) and has_files_of(folder, stored, [*map(Path, service.nested)]):
                problem = f"containers own files in {folder}, and user {name} cannot write yours if it is one of them"
                yield f"{problem}. Stop the project and run: {to_type('reclaim', str(folder))}"
