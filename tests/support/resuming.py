"""The pytest option ``--resume FOLDER``: leave out the tests that have passed in earlier runs with that folder.

Results are written as they come, so a run that is stopped loses only the tests that were running. Tests that share
a fixture of their module or class may build on each other, so they are left out only when all of them have passed.
"""

import re
import zlib
from contextlib import suppress
from pathlib import Path

import pytest

PASSED = pytest.StashKey[set[str]]()
TEARDOWN_SECONDS = 180


class Results:
    """A folder with the names of the tests that passed, and a report for each test that failed in its last run."""

    def __init__(self, folder: Path) -> None:
        self._passed = folder / "passed-tests.txt"
        self.failures = folder / "failures"

    def passed(self) -> set[str]:
        return set(self._passed.read_text(encoding="utf-8").splitlines()) if self._passed.exists() else set()

    def add_pass(self, nodeid: str) -> None:
        with self._passed.open("a", encoding="utf-8") as lines:
            lines.write(f"{nodeid}\n")

    def report_of(self, nodeid: str) -> Path:
        readable = re.sub(r"\W+", "-", nodeid)[:150]
        return self.failures / f"{readable}-{zlib.crc32(nodeid.encode()):08x}.txt"

    def forget(self, prefix: str) -> bool:
        """Forget the passes of the tests whose names start so, and return whether there were any."""
        passed = self.passed()
        kept = {nodeid for nodeid in passed if not nodeid.startswith(prefix)}
        if kept != passed:
            self._passed.write_text("".join(f"{nodeid}\n" for nodeid in sorted(kept)), encoding="utf-8")
        return kept != passed


class Recorder:
    """Writes the results, in the process that receives all reports."""

    def __init__(self, results: Results) -> None:
        results.failures.mkdir(parents=True, exist_ok=True)
        self._results = results
        self._called: set[str] = set()
        self._failed: set[str] = set()
        self._workers = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = self._results.report_of(report.nodeid)
        if report.when == "setup":
            file.unlink(missing_ok=True)
        if report.failed:
            self._failed.add(report.nodeid)
            self._results.forget(report.nodeid)
            sections = [f"-- {title}\n{text}" for title, text in report.sections]
            with file.open("a", encoding="utf-8", errors="backslashreplace") as lines:
                print(report.nodeid, report.longreprtext, *sections, sep="\n", file=lines)
        elif report.when == "call" and report.passed:
            self._called.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._called and report.nodeid not in self._failed:
            self._results.add_pass(report.nodeid)

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        """A worker that replaces a crashed one must collect the same tests as the others did."""
        node.workerinput["passed"] = node.config.stash[PASSED]
        self._workers.append(node)

    def pytest_keyboard_interrupt(self) -> None:
        """Let the workers take their clusters down. pytest-xdist would interrupt them again after five seconds."""
        for worker in self._workers:
            with suppress(EOFError, worker.channel.RemoteError):  # it has died, which pytest-xdist reports
                worker.channel.waitclose(TEARDOWN_SECONDS)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.stash[PASSED]:
            session.exitstatus = pytest.ExitCode.OK


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--resume", type=Path, metavar="FOLDER", help="record results there, and leave out earlier passes")


def pytest_configure(config: pytest.Config) -> None:
    if (folder := config.getoption("resume")) is None:
        return
    if hasattr(config, "workerinput"):
        config.stash[PASSED] = config.workerinput["passed"]
    else:
        results = Results(folder.resolve())
        config.stash[PASSED] = results.passed()
        config.pluginmanager.register(Recorder(results))


def shared_fixtures(item: pytest.Item) -> set[tuple[Path, str]]:
    """Return the fixtures that a test shares with others of its file, without those of plugins."""
    fixtures = (overrides[-1] for overrides in item._fixtureinfo.name2fixturedefs.values())
    return {(item.path, one.argname) for one in fixtures if one.scope in ("module", "class") and one.baseid}


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]):
    yield
    if passed := config.stash.get(PASSED, None):
        pending = (item for item in items if item.nodeid not in passed)
        needed = {fixture for item in pending for fixture in shared_fixtures(item)}
        done = {item for item in items if item.nodeid in passed and needed.isdisjoint(shared_fixtures(item))}
        config.hook.pytest_deselected(items=list(done))
        items[:] = [item for item in items if item not in done]
