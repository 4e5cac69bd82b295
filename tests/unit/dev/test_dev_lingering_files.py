"""Files that outlast their pod: for a Job's next run, and for the last copy to the folder."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from sextant.api._projects import REVISION_ANNOTATION, SERVICE_ANNOTATION
from sextant.api.docker_annotations import FILES_OF, KEEP_FILES, annotation
from sextant.cli.commands.dev import dev
from sextant.cri.annotations import LAYER_LINGERS
from sextant.dev import _application_data
from sextant.dev._container_files import execute
from sextant.dev._job_files import name_job_files
from sextant.dev.errors import DevError
from sextant.foundation.clock import VirtualClock
from sextant.runtime.pods._writable_layers import LINGER_SECONDS, WritableLayers
from sextant.wire.http.messages import ClientResponse, Headers, UpgradeRefusedError
from tests.support.cli_runner import CliRunner


def applied_job(live=None, revision="1", replicas=1):
    template = {"metadata": {"annotations": {KEEP_FILES: "job", REVISION_ANNOTATION: revision}}}
    spec = {"template": template, "parallelism": replicas}
    job = {"metadata": {"annotations": {SERVICE_ANNOTATION: "job"}}, "spec": spec}
    name_job_files(job, live, runs_again=True)
    return job, annotation(template, FILES_OF)


def test_only_successive_runs_of_an_unchanged_job_share_files():
    first, name = applied_job()
    assert applied_job(first)[1] == name
    others = applied_job(), applied_job(first, revision="2"), applied_job(first | {"status": {"active": 1}})
    assert all(other not in ("", name) for _, other in others)
    assert applied_job(replicas=2)[1] == ""


@pytest.mark.parametrize(("asked", "size", "lingers"), [("true", 1, True), ("", 1, False), ("true", 1 << 60, False)])
async def test_a_layer_lingers_on_request_if_there_is_room(tmp_path, asked, size, lingers):
    clock, snapshotter = VirtualClock(), Mock(directory=tmp_path, usage=lambda _: (size, 1))
    layers = WritableLayers(Mock(sharing_layer=lambda _: []), Mock(), snapshotter, Mock(), clock)
    await layers.release(Mock(snapshot_key="kept-1", config={"annotations": {LAYER_LINGERS: asked}}))
    timers = list(layers._lingering.values())
    await clock.advance(LINGER_SECONDS - 1)
    assert snapshotter.remove.called != lingers
    await clock.advance(1)
    await asyncio.gather(*timers)
    snapshotter.remove.assert_called_once_with("kept-1")


@pytest.mark.parametrize(
    ("outcome", "text"),
    [
        (DevError("no reader"), "is lost: no reader"),
        (Mock(has_baseline=False), "is lost: its node has not kept"),
        (Mock(left_behind=["a.db"]), "is lost: a.db"),
        (Mock(left_behind=[], written=["a.db"]), "is in the folder"),
    ],
)
async def test_the_fate_of_an_evicted_pods_last_writes_is_told_once(tmp_path, monkeypatch, outcome, text):
    pod = {"metadata": {"name": "web-1", "uid": "1"}, "status": {"phase": "Running"}}
    said, writer = [], Mock(pod=pod)
    client = Mock(clock=VirtualClock(), get=AsyncMock(return_value=pod))
    data = _application_data.ApplicationData(client, "shop", "default", tmp_path, said.append)
    data._followed[writer.key] = writer
    data._writers, data._copy_from = AsyncMock(return_value=[]), AsyncMock(side_effect=[outcome])
    monkeypatch.setattr(_application_data, "reader_of", lambda *_, **__: contextlib.nullcontext())
    for phase, lines in (("Running", 0), ("Failed", 1), ("Failed", 1)):
        pod["status"]["phase"] = phase
        await data.copy_ended(waits=False)
        assert len(said) == lines
    assert text in said[0]


async def test_a_pod_that_goes_during_a_copy_is_a_foreseen_failure():
    client = Mock(websocket=AsyncMock(side_effect=UpgradeRefusedError(ClientResponse(404, Headers(), b""))))
    with pytest.raises(DevError, match="cannot be reached"):
        await execute(client, {"metadata": {"name": "web-1", "namespace": "shop"}}, "web", ["share"], b"")


@pytest.mark.parametrize(("flags", "later_runs"), [([], []), (["--build-on-exit"], [("--once", False)])])
def test_synced_edits_are_built_in_on_exit_only_on_request(tmp_path, monkeypatch, flags, later_runs):
    runs = []

    async def run(options, _target, mode, synced, **_):
        runs.append((mode, options.may_sync))
        if not mode:
            synced.append("web")
            raise asyncio.CancelledError

    (tmp_path / "Dockerfile").write_text("FROM scratch")
    monkeypatch.setattr("sextant.cli.commands.dev._target", Mock())
    monkeypatch.setattr("sextant.cli.commands.dev._run", run)
    said = CliRunner().invoke(dev, [str(tmp_path), "--data-dir", str(tmp_path / "d"), *flags], catch_exceptions=False)
    assert runs == [("", True), *later_runs]
    assert ("are in no image" in said.stderr) == (not flags)
