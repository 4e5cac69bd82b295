"""Tells a folder that was moved or deleted from one that this process merely cannot reach."""

import os


def is_gone(folder: str) -> bool:
    """Whether ``folder`` is known not to exist. One behind a denied permission or on a failing mount may be there."""
    try:
        os.stat(folder)  # noqa: PTH116 - a Path would turn "" into the working directory
    except OSError as error:
        return isinstance(error, FileNotFoundError | NotADirectoryError)
    return False
