"""A pytest plugin that orders the tests, gives them to workers, and shares servers within an ``xdist_group``.

The unit of scheduling is a file, or all files that name the same group. Its tests run in a row on one worker. Units
with slow tests start first, so that the many short ones fill the end of a run.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from functools import cache
from pathlib import Path

import pytest
from xdist.scheduler.loadscope import LoadScopeScheduling

from tests.support.tiers import marked_tier, text_of

NEXT_UNIT = pytest.StashKey[str | None]()
LONG_TIMEOUT_SECONDS = 900
SCENARIOS = ("tests/e2e/", "tests/conformance/")


@cache
def unit_of(file: Path) -> str:
    """The group is read from the file: those of pytest-xdist 3.8 get lost in pytest 9.2."""
    group = re.search(r'xdist_group\("([^"]+)"\)', text_of(file))
    return group[1] if group else str(file)


class UnitScheduling(LoadScopeScheduling):
    """What ``--dist loadgroup`` means here."""

    def _split_scope(self, nodeid: str) -> str:
        return unit_of(self.config.rootpath / nodeid.partition("::")[0])

    def _pending_of(self, workload: dict[str, dict[str, bool]]) -> int:
        """Forget the finished units, whose tests pytest-xdist would count again after every report."""
        for unit in [unit for unit, is_done in workload.items() if all(is_done.values())]:
            del workload[unit]
        return super()._pending_of(workload)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> UnitScheduling | None:
    return UnitScheduling(config, log) if config.getvalue("dist") == "loadgroup" else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    units: dict[str, list[pytest.Item]] = {}
    for item in items:
        units.setdefault(unit_of(item.path), []).append(item)
    ordered = sorted(units.values(), key=weight, reverse=True) if hasattr(config, "workerinput") else units.values()
    items[:] = [item for unit in ordered for item in unit]


def weight(unit: list[pytest.Item]) -> tuple[bool, bool, int]:
    """Rank by duration: virtual machines take longest, then scenarios with a long timeout, then many slow tests."""
    slow_tests = sum(bool(marked_tier(item)) or item.nodeid.startswith(SCENARIOS) for item in unit)
    timeouts = [seconds for item in unit for marker in item.iter_markers("timeout") for seconds in marker.args[:1]]
    is_lengthy = max(timeouts, default=0) >= LONG_TIMEOUT_SECONDS
    return unit[0].nodeid.startswith("tests/vm/"), is_lengthy, slow_tests


class GroupResources:
    """The servers that the modules of the running unit share."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._entered: dict[Callable, object] = {}

    def enter(self, start: Callable[..., AbstractContextManager], *arguments: object):
        """Return the value of the context ``start(*arguments)``, which is entered once for the whole unit."""
        if start not in self._entered:
            self._entered[start] = self._stack.enter_context(start(*arguments))
        return self._entered[start]

    def close(self) -> None:
        self._entered.clear()
        self._stack.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    item.config.stash[NEXT_UNIT] = nextitem and unit_of(nextitem.path)


@pytest.fixture(scope="session")
def group_resources() -> Iterator[GroupResources]:
    yield (resources := GroupResources())
    resources.close()


@pytest.fixture(scope="module", autouse=True)
def _close_after_the_unit(request: pytest.FixtureRequest, group_resources: GroupResources) -> Iterator[None]:
    """An idle cluster would use CPU time until the end of the run."""
    yield
    if request.config.stash.get(NEXT_UNIT, None) != unit_of(request.path):
        group_resources.close()
