"""A private file holds its content while it is in use, and leaves nothing behind."""

import os
import sys

import pytest

from sextant._shared.foundation.files.scratch import MEMORY_DIRECTORY, private_file
from sextant._shared.foundation.platform.files import is_private


def forbidden(_name):
    raise PermissionError


@pytest.mark.parametrize("memfd", ["usual", "missing", "forbidden"])
def test_a_private_file_lasts_as_long_as_its_block(monkeypatch, memfd):
    if memfd == "missing":
        monkeypatch.delattr(os, "memfd_create", raising=False)
    elif memfd == "forbidden":
        monkeypatch.setattr(os, "memfd_create", forbidden, raising=False)
    with private_file("test-") as path:
        path.write_bytes(b"key")
        assert path.read_bytes() == b"key"
        assert is_private(path.parent)
        assert sys.platform != "linux" or path.is_relative_to("/proc") or path.is_relative_to(MEMORY_DIRECTORY)
    assert not path.exists()
