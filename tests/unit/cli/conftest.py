"""A control plane with a fake node for the commands' tests, on its own thread, as commands run their own loops."""

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from sextant._tools.cli.main import main
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes


class LoopThread:
    """Runs an asynchronous context manager beside the test."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def run(self, work: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(50)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


@contextmanager
def in_thread(make: Callable[[], Any]) -> Iterator[Any]:
    """The context manager that ``make`` returns, made and run on a loop of its own."""
    thread = LoopThread()

    async def enter() -> Any:
        manager = make()
        return manager, await manager.__aenter__()

    try:
        manager, value = thread.run(enter())
        try:
            yield value
        finally:
            thread.run(manager.__aexit__(None, None, None))
    finally:
        thread.close()


@dataclass(frozen=True)
class Result:
    code: int
    out: str
    err: str


Run = Callable[..., Result]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """One for each file, so that no test depends on the order of the files."""
    node = {"fake_node": True} if sys.platform == "linux" else {"nodes": default_nodes(1)}
    options = ClusterOptions(listen=True, **node)
    with in_thread(lambda: Cluster(options)) as found:
        yield found


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str]) -> Run:
    """Run the command in this process."""

    def run(*arguments: str | Path) -> Result:
        with pytest.raises(SystemExit) as ended:
            main(list(map(str, arguments)))
        captured = capsys.readouterr()
        return Result(int(ended.value.code or 0), captured.out, captured.err)

    return run


@pytest.fixture
def kube(cluster: Cluster, cli: Run, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run the command against the test's cluster."""
    monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
    return cli


@pytest.fixture
def manifest(tmp_path: Path) -> Callable[[str, str], str]:
    def write(text: str, name: str = "x.yaml") -> str:
        path = tmp_path / name
        path.write_text(text, encoding="utf-8")
        return str(path)

    return write


@pytest.fixture(scope="session")
def beside() -> Callable[[Callable[[], Any]], Any]:
    """Run an asynchronous context manager on a loop beside the test."""
    return in_thread
