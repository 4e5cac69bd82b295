"""The place in a watch of k8s_objects, against a scripted API client."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.kube.client.watch import WatchEvent
from sextant._systems.collector.cluster import NAMESPACES
from sextant._systems.collector.component import Signal
from sextant._systems.collector.receivers.k8s_objects.config import K8sObjectsConfig, ObjectConfig
from sextant._systems.collector.receivers.k8s_objects.receiver import K8sObjects
from sextant._systems.collector.slicing import Sliced
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import items
from tests.support.collectors import eventually


def at(version: str, name: str = "") -> dict[str, Any]:
    return {"metadata": {"name": name, "resourceVersion": version}}


class ScriptedClient:
    """Lists two pages at version 10, of which the second fails ``failures`` times. Watches give ``events`` once."""

    def __init__(self, *events: WatchEvent, failures: int = 0) -> None:
        self.events = list(events)
        self.failures = failures
        self.is_idle = asyncio.Event()

    async def list(self, *_: Any, **__: Any) -> dict[str, Any]:
        return at("10")

    async def list_pages(self, *_: Any, **__: Any) -> AsyncIterator[dict[str, Any]]:
        yield {**at("10"), "items": [at("3", "a")]}
        if self.failures:
            self.failures -= 1
            raise TimeoutError
        yield {**at("10"), "items": [at("2", "b")]}

    async def watch(self, *_: Any, **__: Any) -> AsyncIterator[WatchEvent]:
        return self._stream()

    async def _stream(self) -> AsyncIterator[WatchEvent]:
        while self.events:
            yield self.events.pop(0)
        self.is_idle.set()
        await asyncio.Event().wait()

    async def close(self) -> None: ...


@pytest.fixture
def watched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    async def resource(*_: Any) -> Any:
        return NAMESPACES

    async def run(client: ScriptedClient, *, has_initial_state: bool = False) -> tuple[set[str], list[str]]:
        """Return the names of the objects that were sent, and the saved versions."""
        monkeypatch.setattr(K8sObjectsConfig, "client", lambda *_: client)
        monkeypatch.setattr(K8sObjects, "_resource", resource)
        async with collector(f"""
extensions::file_storage: {{directory: {tmp_path}}}
receivers::k8s_objects:
  storage: file_storage
  include_initial_state: {json.dumps(has_initial_state)}
  objects: [{{name: namespaces, mode: watch}}]
exporters: {{sink: }}
service: {{extensions: [file_storage], pipelines: {{logs: {{receivers: [k8s_objects], exporters: [sink]}}}}}}
""") as running:
            await asyncio.wait_for(client.is_idle.wait(), 60)
        (saved,) = tmp_path.glob("*/versions.json")
        names = {items(one)[0]["attributes"]["event.name"] for one in running.sinks["sink"].payloads}
        return names, list(json.loads(saved.read_bytes()).values())

    return run


@pytest.mark.parametrize("has_initial_state", [False, True])
async def test_the_version_of_the_first_list_is_saved(watched, has_initial_state: bool) -> None:
    _, versions = await watched(ScriptedClient(), has_initial_state=has_initial_state)
    assert versions == ["10"]


async def test_the_version_of_a_bookmark_is_saved(watched) -> None:
    client = ScriptedClient(WatchEvent("ADDED", at("11", "c")), WatchEvent("BOOKMARK", at("20")))
    assert await watched(client) == ({"c"}, ["20"])


async def test_an_expired_version_is_warned_of(watched, caplog) -> None:
    await watched(ScriptedClient(WatchEvent("ERROR", {"code": 410})))
    assert "the resource version has expired" in caplog.text


async def test_the_initial_state_is_complete_after_a_failed_page(watched) -> None:
    names, _ = await watched(ScriptedClient(failures=1), has_initial_state=True)
    assert names == {"a", "b"}


@pytest.mark.parametrize("mode", ["pull", "watch"])
async def test_listed_objects_get_their_kind_and_api_version(monkeypatch: pytest.MonkeyPatch, mode: str) -> None:
    monkeypatch.setattr(K8sObjectsConfig, "client", lambda *_: ScriptedClient())
    monkeypatch.setattr(K8sObjects, "_resource", AsyncMock(return_value=NAMESPACES))
    async with collector(f"""
receivers::k8s_objects:
  include_initial_state: {json.dumps(mode == "watch")}
  objects: [{{name: namespaces, mode: {mode}}}]
exporters: {{sink: }}
service: {{pipelines: {{logs: {{receivers: [k8s_objects], exporters: [sink]}}}}}}
""") as running:
        await eventually(lambda: running.sinks["sink"].payloads)
    body = items(running.sinks["sink"].payloads[0])[0]["body"]
    assert body.get("object", body) == {"apiVersion": "v1", "kind": "Namespace", **at("3", "a")}


@pytest.mark.parametrize("is_stuck", [False, True])
async def test_a_stop_keeps_the_version_of_exactly_what_was_delivered(monkeypatch, caplog, is_stuck: bool) -> None:
    client = ScriptedClient(WatchEvent("ADDED", at("11", "c")), WatchEvent("ADDED", at("12", "d")))
    has_begun, sink = asyncio.Event(), Sink()

    async def consume(payload: Any) -> None:
        has_begun.set()
        await (asyncio.Event().wait() if is_stuck else Sliced()._run_stateful(lambda: payload, sink, is_long=False))

    monkeypatch.setattr(K8sObjectsConfig, "client", lambda *_: client)
    monkeypatch.setattr(K8sObjects, "_resource", AsyncMock(return_value=NAMESPACES))
    monkeypatch.setattr("sextant._systems.collector.receivers.stopping._STOP_SECONDS", 0.001 if is_stuck else 60)
    config = K8sObjectsConfig(objects=[ObjectConfig(name="namespaces", mode="watch")])
    receiver = K8sObjects(config, settings_for("k8s_objects"), {Signal.LOGS: Mock(consume=consume)})
    await receiver.start(Mock())
    await has_begun.wait()
    await receiver.stop()
    assert (len(sink.payloads), *receiver._versions.values()) == ((0, "10") if is_stuck else (1, "11"))
    assert ("may be sent twice" in caplog.text) == is_stuck
