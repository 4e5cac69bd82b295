"""Where programs and large temporary files are on machines that differ from Debian."""

import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._shared.foundation import programs
from sextant._shared.foundation.files import temporary

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="these are Linux's places")


@pytest.mark.parametrize(
    ("file_system", "variable", "expected"),
    [("tmpfs", "", "/var/tmp"), ("ext4", "", "/tmp"), ("tmpfs", "/tmp", "/tmp")],
)
def test_large_files_stay_out_of_memory_unless_the_user_chooses(monkeypatch, file_system, variable, expected):
    monkeypatch.setenv("TMPDIR", variable)
    monkeypatch.setattr(tempfile, "tempdir", "/tmp")
    monkeypatch.setattr(temporary, "mount_of", lambda _: SimpleNamespace(file_system=file_system))
    assert temporary.parent_for_large_files() == Path(expected)


async def test_a_system_program_that_was_found_can_be_run(tmp_path, monkeypatch):
    (tmp_path / "only-in-sbin").write_text("#!/bin/sh\necho here\n")
    (tmp_path / "only-in-sbin").chmod(0o755)
    monkeypatch.setattr(programs, "_SYSTEM_DIRECTORIES", (str(tmp_path),))
    monkeypatch.setenv("PATH", "/usr/bin")
    assert programs.find_program("only-in-sbin")
    assert await programs.output_of("only-in-sbin") == b"here\n"
