"""Takes over a component's state from the Collector's ``file_storage``, which is one bbolt file for each component.

The state is converted into the staging directory ``takeover``, inside the component's own. Moving the Collector's file
there is the commit: before it, a restart begins anew; after it, a restart only moves the files to their places. So the
state is used exactly once, wherever the process is killed. The Collector's file ends up unchanged as ``*.taken-over``.
"""

import fcntl
import itertools
import logging
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.bbolt import Database, DatabaseError

BUCKET: Final = b"default"
"""The bucket that has all of a component's keys."""
SUFFIX: Final = ".taken-over"
_STAGING: Final = "takeover"

type Convert = Callable[[Database, Path], str]
"""Durably writes a component's files into a directory, and describes what they hold. Raises ``ValueError``."""


class TakeoverError(SextantError):
    """A file of the Collector cannot be taken over. It has not been changed."""


def take_over(original: Path, directory: Path, convert: Convert, logger: logging.Logger) -> list[Path]:
    """Convert the Collector's file ``original``, if it exists, and return the files that this put into ``directory``.

    ``resume`` must have been called before.

    Raises:
        TakeoverError: the file is in use, unreadable, damaged or of an unknown form, or the disk is full.

    """
    if not original.is_file() or not original.stat().st_size:
        return []
    staging = directory / _STAGING
    try:
        with original.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # as bbolt does
            make_dir(staging)
            with closing(Database(original, owner="the Collector")) as database:
                if set(database.buckets) - {BUCKET}:
                    raise ValueError("it has other buckets than the Collector's")  # noqa: TRY301 - told like the others
                content = convert(database, staging)
            original.rename(staging / f"{original.name}{SUFFIX}")
    except BlockingIOError:
        raise TakeoverError(f"cannot take over {original}: a running Collector uses it; stop that first") from None
    except (OSError, ValueError, DatabaseError) as error:
        remove_tree(staging, ignore_errors=True)
        raise TakeoverError(
            f"cannot take over the Collector's {original}: {error}; to start without its contents, move it away"
        ) from error
    logger.info("Took over %s from the Collector's %s", content, original)
    return resume(original.parent, directory, logger)


def resume(root: Path, directory: Path, logger: logging.Logger) -> list[Path]:
    """Complete a committed takeover, or discard one that was not. Return the files that this put into ``directory``.

    ``root`` is the Collector's directory.
    """
    staging = directory / _STAGING
    placed: list[Path] = []
    for committed in list(staging.glob(f"*{SUFFIX}")):
        fsync_dir(staging)
        fsync_dir(root)
        placed = [path.replace(directory / path.name) for path in sorted(staging.iterdir()) if path != committed]
        fsync_dir(directory)
        fsync_dir(staging)
        names = (committed.name + (f".{number}" if number else "") for number in itertools.count())
        aside = committed.rename(next(path for path in map(root.joinpath, names) if not path.exists()))
        fsync_dir(root)
        logger.info("The Collector's file is kept as %s, which is no longer needed", aside)
    if staging.exists():
        remove_tree(staging)
        fsync_dir(directory)
    return placed
