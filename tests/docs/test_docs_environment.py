"""docs/reference/environment.md lists each variable of Sextant's own that is meant for users."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BETWEEN_PROCESSES = {
    "SEXTANT_ALLOWED_USERS_DIRECTORY",
    "SEXTANT_CONFINE_AS",
    "SEXTANT_CONSOLE_DESCRIPTOR",
    "SEXTANT_DOCKER_NETWORK",
    "SEXTANT_LENT_PORTS",
    "SEXTANT_MACHINE_SOCKETS",
    "SEXTANT_PAGES",
    "SEXTANT_SEPARATE_LISTENERS",
    "SEXTANT_SUPERVISOR_LOCK",
    "SEXTANT_TRACES_ENDPOINT",
}
FOR_CONTAINERS = {
    "SEXTANT_DEBUG_PORT",
    "SEXTANT_EXTENDED_VARIABLES",
    "SEXTANT_LOCALHOST",
    "SEXTANT_POD_IP",
    "SEXTANT_PORT",
    "SEXTANT_SOURCES",
    "SEXTANT_STOP_SECONDS",
    "SEXTANT_UNSET_VARIABLES",
}
INTERNAL = BETWEEN_PROCESSES | FOR_CONTAINERS
PLACEHOLDERS = {"SEXTANT_NAME_FIELD", "SEXTANT_SYSTEM_FIELD", "SEXTANT_REGISTRY_PORT"}
"""They stand for the variables that are derived from the fields of a system's configuration."""


def variables_in(*paths):
    """Return the whole names. One that begins with an underscore is private, and one that ends with it is a prefix."""
    texts = (path.read_text(encoding="utf-8") for path in paths)
    return {name for text in texts for name in re.findall(r"\bSEXTANT_[A-Z0-9_]*[A-Z0-9]\b", text)} - PLACEHOLDERS


@pytest.fixture(scope="module")
def in_source():
    sources = [path for path in (ROOT / "src").rglob("*") if path.suffix in (".py", ".sh", ".cjs", ".txt")]
    return variables_in(ROOT / "hatch_build.py", *sources)


@pytest.fixture(scope="module")
def on_page():
    return variables_in(ROOT / "docs/reference/environment.md")


def test_each_variable_is_listed_or_internal(in_source, on_page):
    for_contributors = variables_in(ROOT / "docs/contributing/tests-and-ci.md")
    assert in_source - on_page - for_contributors - INTERNAL == set()


def test_no_listed_variable_has_left_the_source(in_source, on_page):
    assert (on_page | INTERNAL) - in_source == set()
