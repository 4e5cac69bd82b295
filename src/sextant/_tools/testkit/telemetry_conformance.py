"""Conformance tests for telemetry components, built-in or third-party.

::

    @pytest.mark.parametrize("case", cases(registry), ids=str)
    async def test_conformance(case): await case.check()

Each component's folder has ``testdata/config.yaml``, with configurations in the collector's format that work on any
machine. The tests start them, so they must listen on loopback with port 0.
"""

import asyncio
import inspect
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.catalog import SECTIONS, Catalog
from sextant._systems.collector.component import ComponentID, TelemetryFactory
from sextant._systems.collector.confmap.decoding import decode, encode
from sextant._systems.collector.confmap.documents import as_map, read_document
from sextant._systems.collector.confmap.providers import from_environment
from sextant._systems.collector.confmap.resolver import Resolver
from sextant._tools.testkit.telemetry import Sink, settings_for


class SinkOutlets(Sink):
    """The downstream pipelines of a connector under test."""

    pipelines = ("traces", "metrics", "logs")

    def to(self, *pipelines: str) -> Sink:
        del pipelines
        return self


@dataclass(frozen=True, slots=True)
class Case:
    """A conformance test case: one telemetry component with one configuration."""

    section: str
    id: ComponentID
    factory: TelemetryFactory
    raw: Mapping[str, Any] | None

    def __str__(self) -> str:
        return f"{self.section}/{self.id}"

    async def check(self, directory: Path, extensions: Mapping[str, Any] | None = None) -> None:
        """Check that the configuration survives encoding and decoding, then create, stop, start and stop the component.

        ``directory`` is a scratch directory, and ``extensions`` holds the extensions that the component may look up, by
        id.

        Raises:
            AssertionError: the round trip differs, or the component leaks something.

        """
        # no component finds the cluster or the daemon of whoever runs the tests
        nowhere = {"KUBECONFIG": str(directory / "no-kubeconfig"), "KUBERNETES_SERVICE_HOST": "", "DOCKER_HOST": ""}
        with patch.dict(os.environ, nowhere):
            await self._check(directory, extensions)

    async def _check(self, directory: Path, extensions: Mapping[str, Any] | None) -> None:
        environ = {"TELEMETRY_TEST_DIRECTORY": str(directory)}
        resolver = Resolver([], {"env": from_environment(environ, settings_for(str(self.id)).logger)})
        config = decode(await resolver.expand(dict(self.raw or {})), self.factory.config)
        assert decode(encode(config, reveals_secrets=True), self.factory.config) == config, "not read as it was printed"
        refusals = []
        ways = [*self._arguments(extensions or {})]
        for arguments in ways:
            files, tasks = _open_files(), len(asyncio.all_tasks())
            try:
                unstarted = self.factory.create(config, arguments)
            except ValueError as error:
                refusals.append(str(error))  # a configuration may be meant for some signals alone
                continue
            await unstarted.stop()
            component = self.factory.create(config, arguments)
            async with StandaloneHost(str(self)) as host:
                # what it needs may be missing here, a cluster for one: it must say so, and leave nothing behind
                with suppress(SextantError):
                    await component.start(host)
                await component.stop()
                await component.stop()
            assert len(asyncio.all_tasks()) == tasks, f"tasks are left: {asyncio.all_tasks()}"
            assert await _open_files_return_to(files), "files or sockets are left open"
        assert len(refusals) < len(ways), f"refused for every signal: {refusals}"

    def _arguments(self, extensions: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
        """Yield the arguments of ``create`` for each configuration of signals that the component supports."""
        settings = settings_for(str(self.id), extensions=extensions)
        known = self.factory.signals
        if self.section == "receivers":
            yield {"settings": settings, "next": {signal: Sink() for signal in known}}
        elif self.section == "processors":
            for signal in known:
                yield {"settings": settings_for(str(self.id), pipeline=str(signal)), "signal": signal, "next": Sink()}
        elif self.section == "connectors":
            for source, target in known:
                yield {"settings": settings, "source": source, "signal": target, "next": SinkOutlets()}
        else:
            yield {"settings": settings}


def cases(registry: Registry) -> list[Case]:
    """Return a conformance test case for each configuration in the test data of each registered component.

    Raises:
        AssertionError: a component has no README.md or no test data.

    """
    catalog = Catalog(registry)
    found = []
    for section, kind in SECTIONS.items():
        for factory in catalog.all(kind):
            folder = folder_of(factory)
            data = folder / "testdata" / "config.yaml"
            assert data.is_file(), f"{section} {factory.type!r} has no {data}"
            assert (folder / "README.md").is_file(), f"{section} {factory.type!r} has no README.md in {folder}"
            given = as_map(read_document(data.read_text())).get(section) or {}
            assert given, f"{data} has no {section}"
            found += [Case(section, ComponentID.parse(name), factory, raw) for name, raw in given.items()]
    return found


def folder_of(factory: TelemetryFactory) -> Path:
    """Return a component's source directory, which is where its factory's functions are defined."""
    made_by = inspect.getclosurevars(factory.create).nonlocals.get("build", factory.config)
    return Path(
        inspect.getfile(made_by if inspect.isclass(made_by) or inspect.isfunction(made_by) else factory.config)
    ).parent


async def _open_files_return_to(count: int) -> bool:
    """Whether at most ``count`` files are open, within five seconds: another thread may briefly hold one."""
    for _ in range(100):
        if _open_files() <= count:
            return True
        await SystemClock().sleep(0.05)
    return False


def _open_files() -> int:
    return len(os.listdir("/proc/self/fd"))  # noqa: PTH208 - a count, asked for often
