"""One guest at a time, for all tests of its profile. A failure's report shows the state of the guest."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.vm.guests import Guest
from tests.vm.profiles import ALL_PROFILES


@pytest.fixture(scope="module")
def guest(request: pytest.FixtureRequest) -> Iterator[Guest]:
    """A booted machine with Sextant installed. Its disk is deleted afterwards."""
    profile = request.param
    if reason := profile.why_not():
        pytest.skip(reason)
    with tempfile.TemporaryDirectory(prefix="sextant-vm-", dir="/var/tmp") as folder:
        profile.build().write_disk(Path(folder))
        guest = Guest(profile, Path(folder))
        try:
            try:
                guest.boot()
            except AssertionError as error:
                error.add_note(guest.diagnosis())
                raise
            yield guest
        finally:
            guest.cut_power()


def _place(item: pytest.Item) -> tuple[int, str, int]:
    parameters = item.callspec.params
    return ALL_PROFILES.index(parameters["guest"]), parameters.get("node", ""), item.location[1]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Order these tests by profile, by node and then as they are written, so that each guest and node starts once."""
    positions = [position for position, item in enumerate(items) if item.path.parent == Path(__file__).parent]
    own = [items[position] for position in positions]
    own.sort(key=_place)
    for position, item in zip(positions, own, strict=True):
        items[position] = item


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    if report.failed and report.when != "teardown" and (guest := item.funcargs.get("guest")):
        report.sections.append(("the guest", guest.diagnosis()))
    return report
