"""Every path in a confined system's configuration has a declared access."""

import runpy
import sys
from pathlib import Path
from typing import Annotated

import msgspec
import pytest

from sextant._shared.foundation.path_access import NoAccess, ReadPath
from sextant._shared.promlib.config.scalars import FileName

pytestmark = pytest.mark.slow  # it imports every component

SCRIPT = Path(__file__).parents[2] / "scripts/generate/build_path_declarations.py"


@pytest.fixture(scope="module")
def script():
    return runpy.run_path(str(SCRIPT))


def test_all_paths_are_declared_and_the_table_is_current(script, monkeypatch):
    monkeypatch.setattr(sys, "argv", [SCRIPT.name, "--check"])
    script["main"]()  # exits with what is wrong


@pytest.mark.parametrize(
    ("name", "kind", "is_missing"),
    [
        ("token_file", str, True),
        ("spool_directory", str | None, True),
        ("paths", list[str], True),
        ("state", Path | None, True),
        ("targets", list[FileName], True),
        ("users", Annotated[str, msgspec.Meta(description="The file with the users.")], True),
        ("token_file", ReadPath[str], False),
        ("path", NoAccess[str], False),
        ("max_open_files", int, False),
    ],
)
def test_a_new_field_that_looks_like_a_path_needs_a_declaration(script, name, kind, is_missing):
    section = msgspec.defstruct("Section", [(name, kind)], module="new")
    collector = script["Collector"]()
    collector.declare(msgspec.defstruct("Component", [("sections", dict[str, list[section]] | None)], module="new"))
    assert collector.missing == ([f"new.Section.{name}"] if is_missing else [])
