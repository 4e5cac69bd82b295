"""Meets real refusals of the file system, which root never gets."""

import contextlib
import ctypes
import os
import tempfile
from pathlib import Path

NOBODY = 65534


@contextlib.contextmanager
def public_folder():
    """Give a temporary folder that every user can reach, unlike ``tmp_path``."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@contextlib.contextmanager
def locked_out_of(folder, mode=0o000):
    """Close ``folder`` for the block. Root opens files as another user, so import what the block needs first.

    That holds for this thread and those that it starts. pytest's own threads stay root's.
    """
    earlier = folder.stat().st_mode
    set_user = ctypes.CDLL(None).setfsuid if os.geteuid() == 0 else lambda _uid: None
    folder.chmod(mode)
    set_user(NOBODY)
    try:
        yield
    finally:
        set_user(0)
        folder.chmod(earlier)
