"""Meets real refusals of the file system, which root never gets."""

import contextlib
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
    """Close ``folder`` for the block. Root takes another effective user id, so import what the block needs first."""
    user, earlier = os.geteuid(), folder.stat().st_mode
    folder.chmod(mode)
    os.seteuid(user or NOBODY)
    try:
        yield
    finally:
        os.seteuid(user)
        folder.chmod(earlier)
