"""A pytest plugin that shortens the collection of the tests, and shows its progress.

Every worker imports all test files, in the same order. With an empty bytecode cache each would also compile them all,
at the same moment as the others. So the workers first share that work out among themselves.
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from _pytest.assertion import rewrite

FILES_PER_DOT = 20


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """The package has a pytest plugin, so pytest would compile all its modules a second time, to rewrite assertions."""
    if isinstance(hook := pluginmanager.rewrite_hook, rewrite.AssertionRewritingHook):
        hook._must_rewrite.discard("sextant")


class Progress:
    """A line of dots on standard error, which a worker shares with the terminal."""

    def __init__(self, *, is_shown: bool) -> None:
        self._is_shown = is_shown
        self._files = 0

    def write(self, text: str) -> None:
        if self._is_shown:
            sys.stderr.write(text)
            sys.stderr.flush()

    def count_file(self) -> None:
        self._files += 1
        if self._files % FILES_PER_DOT == 0:
            self.write(".")

    def pytest_collectreport(self) -> None:
        self.count_file()

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.write(f" {len(session.items)} tests\n")


@pytest.hookimpl(tryfirst=True)
def pytest_collection(session: pytest.Session) -> None:
    config = session.config
    if config.pluginmanager.has_plugin("dsession"):  # the workers' controller collects nothing
        return
    gc.disable()  # nearly all that importing the tests allocates stays alive
    if worker := getattr(config, "workerinput", None):
        number = int(worker["workerid"].removeprefix("gw"))
        progress = Progress(is_shown=number == 0)
        config.pluginmanager.register(progress)
        progress.write("collecting ")
        if config.args_source is pytest.Config.ArgsSource.TESTPATHS and not sys.dont_write_bytecode:
            compile_share(config, slice(number, None, worker["workercount"]), progress)


def pytest_collection_finish() -> None:
    """Keep modules and tests out of later garbage collections, each of which would stall the servers under test."""
    gc.freeze()
    gc.set_threshold(50_000, 20, 20)  # as in the `sextant` command
    gc.enable()


def compile_share(config: pytest.Config, share: slice, progress: Progress) -> None:
    """Fill a share of the bytecode cache. A file that does not compile is reported when it is imported."""
    for file in sorted(selected_files(config))[share]:
        with suppress(SyntaxError):
            rewrite_assertions(file, config)
        progress.count_file()


def selected_files(config: pytest.Config) -> Iterator[Path]:
    for folder in config.args:
        for file in (config.rootpath / folder).rglob("test_*.py"):
            if not config.hook.pytest_ignore_collect(collection_path=file, config=config):
                yield file


def rewrite_assertions(file: Path, config: pytest.Config) -> None:
    """Write the bytecode that pytest would write on importing a test file."""
    cached = rewrite.get_cache_dir(file) / (file.stem + rewrite.PYC_TAIL)
    if not cached.exists() and rewrite.try_makedirs(cached.parent):
        source_hash, code = rewrite._rewrite_test(file, config)
        rewrite._write_pyc(config.stash[rewrite.assertstate_key], code, source_hash, cached)
