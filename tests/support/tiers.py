"""A pytest plugin that sorts the tests into tiers by their markers and folders, and selects among them.

``quick`` is ``make test``, ``check`` is part of ``make check``, ``ci`` is what ``.ci/run`` adds to both, and ``long``
is ``make test-long``. A test without a tier's marker is ``ci`` if it is ``slow``, and otherwise has its folder's tier.
``long(but_every=4)`` leaves a parametrized test's first, fifth, ... case in the tier around it.

Without ``--tier``, a file or test that is named on the command line runs whatever its tier, and a folder gives its
``quick`` and ``check`` tests, or all of them with ``SEXTANT_LONG=1``.

A test marked ``uncompiled`` is left out on the compiled form. ``--of-compiled-modules`` selects it, and the other tests
that ``.ci/run`` repeats on the sources.

Each worker imports the tests anew. To save that time, a file is left out if its text shows that none is selected.
"""

import re
from collections import Counter
from functools import cache
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.effort import LONG

TIERS = ("quick", "check", "ci", "long")
TIER_MARKERS = ("quick", "ci", "long")
FOLDERS = {
    "check": ("tests/architecture/", "tests/docs/"),
    "ci": ("tests/integration/", "tests/e2e/", "tests/conformance/"),
    "long": ("tests/vm/",),
}
MARKS_OF_FILE = re.compile(r"^pytestmark = .*(\n .*)*", re.MULTILINE)
MARK_OF_ALL_CASES = re.compile(r" \[?pytest\.mark\.(slow|ci|long)\b(?!\()")
IS_COMPILED = find_spec("sextant__mypyc") is not None
OF_COMPILED_MODULES = ("tests/unit/etcd/", "tests/unit/collector/", "tests/unit/wire/", "tests/property/")
CASES_SEEN = pytest.StashKey[Counter[str]]()
CASE_NUMBER = pytest.StashKey[int]()
TIER = pytest.StashKey[str]()


def default_tier(path: str) -> str:
    return next((tier for tier, folders in FOLDERS.items() if path.startswith(folders)), "quick")


@cache
def text_of(file: Path) -> str:
    return file.read_text(encoding="utf-8")


def names_marker(file: Path, marker: str) -> bool:
    text = text_of(file)
    return f"mark.{marker}" in text or (marker == "long" and "long_test" in text)


@cache
def possible_tiers(file: Path, path: str) -> set[str]:
    """Return the tiers that a file's tests can be in, without importing it."""
    tiers = {tier for tier in TIER_MARKERS if names_marker(file, tier)}
    if names_marker(file, "slow"):
        tiers.add("ci")
    marks = MARKS_OF_FILE.search(text_of(file))
    if not (marks and MARK_OF_ALL_CASES.search(marks[0])):
        tiers.add(default_tier(path))
    return tiers


def marked_tier(item: pytest.Item) -> str | None:
    """The marker closest to the test decides, so one test of a ``long`` file can be ``ci``."""
    for marker in item.iter_markers():
        step = marker.kwargs.get("but_every")
        is_exempt = step is not None and item.stash[CASE_NUMBER] % step == 0
        if marker.name in TIER_MARKERS and not is_exempt:
            return marker.name
    return None


def tier_of(item: pytest.Item) -> str:
    if TIER not in item.stash:
        unmarked = "ci" if item.get_closest_marker("slow") else default_tier(item.nodeid)
        item.stash[TIER] = marked_tier(item) or unmarked
    return item.stash[TIER]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", action="append", choices=[*TIERS, "all"], help="run only this tier; may be repeated")
    parser.addoption("--of-compiled-modules", action="store_true", help="run only the tests of what mypyc compiles")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if not collection_path.match("test_*.py") or not collection_path.is_relative_to(config.rootpath):
        return None
    path, tiers = collection_path.relative_to(config.rootpath).as_posix(), config.getoption("tier")
    if config.getoption("of_compiled_modules") and not path.startswith(OF_COMPILED_MODULES):
        return None if names_marker(collection_path, "uncompiled") else True
    if tiers and "all" not in tiers and possible_tiers(collection_path, path).isdisjoint(tiers):
        return True
    return None


def pytest_itemcollected(item: pytest.Item) -> None:
    seen = item.parent.stash.setdefault(CASES_SEEN, Counter())
    function = item.name.partition("[")[0]
    item.stash[CASE_NUMBER] = seen[function]
    seen[function] += 1
    refuse_hidden_markers(item)


def refuse_hidden_markers(item: pytest.Item) -> None:
    """Refuse a marker that ``pytest_ignore_collect`` would not see, since its test would silently never run."""
    if tier_of(item) not in possible_tiers(item.path, item.nodeid.partition("::")[0]):
        raise pytest.UsageError(f"{item.nodeid}: write pytest.mark.{tier_of(item)} in the test's own file")
    if item.get_closest_marker("uncompiled") and not names_marker(item.path, "uncompiled"):
        raise pytest.UsageError(f"{item.nodeid}: write pytest.mark.uncompiled in the test's own file")


def is_selected(item: pytest.Item) -> bool:
    needs_sources = item.get_closest_marker("uncompiled") is not None
    if needs_sources and IS_COMPILED:
        return False
    is_of_compiled_module = needs_sources or item.nodeid.startswith(OF_COMPILED_MODULES)
    if item.config.getoption("of_compiled_modules") and not is_of_compiled_module:
        return False
    if tiers := item.config.getoption("tier"):
        return "all" in tiers or tier_of(item) in tiers
    return LONG or tier_of(item) in ("quick", "check") or item.session.isinitpath(item.path)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected, deselected = [], []
    for item in items:
        (selected if is_selected(item) else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
