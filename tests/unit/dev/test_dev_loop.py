"""The watch loop beside containers that write into their bind mounts, recover by themselves, or are restarting."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.kinds.project_updates import updates_in
from sextant._shared.wire.http.messages import ClientResponse, Headers, UpgradeRefusedError
from sextant._tools.cli.commands.dev import dev
from sextant._tools.dev.filesync.transfer import Container, Outcome
from sextant._tools.dev.pipeline.failures import FailedStartError
from sextant._tools.dev.pipeline.loop import WatchLoop
from sextant._tools.project.builds.building import Artifact, source_snapshot
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.deploying.applying import Applied
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import SYNC_ANNOTATION
from tests.support.cli_runner import CliRunner

pytestmark = pytest.mark.slow

COPIED = "services: {web: {build: .}}"
MOUNTED = "services: {web: {build: ., volumes: ['.:/app']}}"


class Session:
    """A loop whose pipeline calls ``start`` in place of a rollout, and fails with the ``failures``."""

    def __init__(self, folder, compose, failures=(), start=lambda _number: None):
        self.folder, self.failures, self.start = folder, failures, start
        self.rollouts, self.said, self.applied, self.seconds = [], [], [], 0
        for name, text in {"compose.yaml": compose, "Dockerfile": "", "app.js": "", "package-lock.json": "{}"}.items():
            (folder / name).write_text(text)
        self.options, self.target, self.clean_up = DevOptions(folder, "shop"), Mock(is_local=True), AsyncMock()
        self.progress, self.client = self.said.append, SimpleNamespace(clock=self)
        self.updates = AsyncMock()
        self.loop = WatchLoop(self, print)

    def monotonic(self):
        return self.seconds

    async def sleep(self, seconds):
        self.seconds += 10 * seconds

    async def run(self, _last, stale):
        project = await read_project(self.options, "default")
        (source,) = project.sources
        artifact = Artifact(source, None, {}, source_snapshot(source), lambda name: None if "lock" in name else [name])
        self.rollouts.append(stale)
        release = Release(project, {"web": artifact}, {"web": str(len(self.rollouts))}, {"web": "token"})
        release.failures, release.applied = dict.fromkeys(self.failures, "exited"), self.applied
        self.start(len(self.rollouts))
        if self.failures:
            raise FailedStartError("exited", release)
        return release

    async def settle(self):
        """Let the loop look at the folder several times, and return the number of rollouts so far."""
        for _ in range(5):
            await self.loop._rescan()
            await self.loop._update()
        return len(self.rollouts)


@pytest.mark.parametrize(("name", "rollouts"), [("app.log", 2), ("{}.log", 1)])
async def test_a_failed_service_is_not_rebuilt_for_what_it_writes(tmp_path, name, rollouts):
    session = Session(tmp_path, MOUNTED, ["deployment/web"], lambda n: (tmp_path / name.format(n)).write_text("x" * n))
    (tmp_path / "app.log").touch()
    assert await session.settle() == rollouts
    (tmp_path / "app.js").write_text("mended")
    assert await session.settle() == rollouts + 1


async def test_a_lock_file_that_each_start_writes_again_is_no_edit(tmp_path):
    lock = tmp_path / "package-lock.json"

    def install(_number):
        (tmp_path / "new").write_text(lock.read_text())
        (tmp_path / "new").replace(lock)

    session = Session(tmp_path, MOUNTED, start=install)
    assert await session.settle() == 1
    lock.write_text('{"a": 1}')
    assert await session.settle() == 2


async def test_a_failed_service_that_becomes_ready_is_deployed_once_more_without_a_build(tmp_path):
    session = Session(tmp_path, MOUNTED, ["pod/web"])
    pod = {"kind": "Pod", "metadata": {"name": "web"}, "spec": {}}
    session.applied.append(Applied(PODS, pod, None))
    session.client.get = AsyncMock(return_value=pod)
    for phase, rollouts in (("Pending", 1), ("Succeeded", 2), ("Succeeded", 2)):
        await session.settle()
        pod["status"] = {"phase": phase}
        await session.loop._notice_recovery(session.loop._release)
        assert await session.settle() == rollouts
    assert session.rollouts == [set(), set()]


@pytest.mark.parametrize(("status", "refusals", "is_synced"), [(500, 3, True), (500, 99, False), (403, 1, False)])
async def test_a_sync_waits_a_while_for_a_container_that_is_gone(tmp_path, monkeypatch, status, refusals, is_synced):
    session, real = Session(tmp_path, COPIED), Container.sync
    await session.settle()
    running = {"name": "web", "containerID": "1", "state": {"running": {}}}
    metadata = {"name": "web", "namespace": "a", "annotations": {f"{SYNC_ANNOTATION}web": "token"}}
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "web"}]}, "status": {"containerStatuses": [running]}}
    session.loop._pods = AsyncMock(return_value=[pod])
    refusal = UpgradeRefusedError(ClientResponse(status, Headers(), b""))
    exec_call = session.client.websocket = AsyncMock(side_effect=refusal)

    async def sync(container, plan):
        return await real(container, plan) if exec_call.await_count < refusals else Outcome(list(plan))

    monkeypatch.setattr(Container, "sync", sync)
    (tmp_path / "app.js").write_text("edited")
    assert await session.settle() == (1 if is_synced else 2)
    assert ("synced web" in session.said) is is_synced
    assert any(line.startswith("cannot sync") for line in session.said) is not is_synced


@pytest.mark.parametrize(
    ("compose", "edited", "is_told"),
    [
        (COPIED, [], False),
        (COPIED, ["app.js"], True),
        (COPIED, ["app.js", "Dockerfile"], False),
        (MOUNTED, ["app.js"], False),
        ("services: {web: {build: ., develop: {watch: [{path: app.js, action: restart}]}}}", ["app.js"], False),
    ],
)
def test_the_end_of_dev_names_the_edits_that_no_image_has(tmp_path, monkeypatch, compose, edited, is_told):
    session = Session(tmp_path, compose)

    async def edit_and_interrupt():
        await session.settle()
        for name in edited:
            (tmp_path / name).write_text("# edited")
            await session.settle()
        raise asyncio.CancelledError

    async def run(last, stale, deploy=session.run):
        release = await deploy(last, stale)
        release.sync_tokens["web"] = release.build_ids["web"]
        return release

    session.run, session.loop.run, session.loop._pods = run, edit_and_interrupt, AsyncMock()
    container = Mock(syntax_error=AsyncMock(return_value=""), sync=AsyncMock(return_value=Outcome([])))
    session.loop._syncer._containers = Mock(return_value=[container])
    monkeypatch.setattr("sextant._tools.cli.commands.dev._target", Mock(return_value=Mock(is_local=False)))
    monkeypatch.setattr("sextant._shared.kube.client.endpoint.connect", Mock(return_value=AsyncMock()))
    monkeypatch.setattr("sextant._tools.dev.pipeline.loop.WatchLoop", Mock(return_value=session.loop))
    for name in ("_cluster.images.open_build_cache", "_tools.dev.debugging.session.DebugSession"):
        monkeypatch.setattr(f"sextant.{name}", MagicMock())
    monkeypatch.setattr("sextant._tools.dev.pipeline.pipeline.Pipeline", MagicMock())
    said = CliRunner().invoke(dev, [str(tmp_path), "--data-dir", str(tmp_path / "data")], catch_exceptions=False)
    note = "note: the synced edits of web are in no image, so a restart loses them; run dev again to build them in"
    advice = "note: with --build-on-exit, dev does that when it ends"
    assert said.stderr.partition("interrupted; ")[2].splitlines()[1:] == [note, advice] * is_told
    assert "interrupted; " in said.stderr


async def test_a_broken_edit_and_its_repair_are_recorded(tmp_path, monkeypatch):
    session, client = Session(tmp_path, COPIED), Mock(clock=SystemClock(), patch=AsyncMock())
    session.updates = UpdateRecorder(client, session.options, "default")
    await session.settle()
    running = {"name": "web", "containerID": "1", "state": {"running": {}}}
    metadata = {"name": "web", "namespace": "a", "annotations": {f"{SYNC_ANNOTATION}web": "token"}}
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "web"}]}, "status": {"containerStatuses": [running]}}
    session.loop._pods = AsyncMock(return_value=[pod])
    monkeypatch.setattr(Container, "syntax_error", AsyncMock(side_effect=["invalid syntax", ""]))
    monkeypatch.setattr(Container, "sync", AsyncMock(return_value=Outcome([])))
    (tmp_path / "app.js").write_text("broken")
    with pytest.raises(DevError):
        await session.settle()
    (tmp_path / "app.js").write_text("repaired")
    await session.settle()
    syncs = [updates_in(call.args[2]["data"], "sync")["web"] for call in client.patch.await_args_list]
    assert [(one.outcome, "invalid syntax" in one.error) for one in syncs] == [("failed", True), ("succeeded", False)]
