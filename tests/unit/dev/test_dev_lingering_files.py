"""Files that outlast their pod: for a Job's next run, and for the last copy to the folder."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.kinds.docker_annotations import FILES_LINEAGE, FILES_LINGER, KEEP_FILES, annotation
from sextant._shared.kube.kinds.projects import REVISION_ANNOTATION, SERVICE_ANNOTATION, SOURCES_ANNOTATION
from sextant._shared.wire.http.messages import ClientResponse, Headers, UpgradeRefusedError
from sextant._tools.cli.commands.dev import dev
from sextant._tools.compose.workloads import removing
from sextant._tools.dev.filesync.syncer import _is_starting
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.copy_back import application_data
from sextant._tools.project.copy_back.left_files import Holder, Listing, file_nodes
from sextant._tools.project.copy_back.pods import _reader, execute
from sextant._tools.project.deploying.job_files import name_job_files
from sextant._tools.project.errors import DevError
from sextant._tools.project.records import Record
from sextant._tools.project.trust.approval import Trust
from tests.support.cli_runner import CliRunner


def applied_job(live=None, revision="1", replicas=1):
    template = {"metadata": {"annotations": {KEEP_FILES: "job", REVISION_ANNOTATION: revision}}}
    spec = {"template": template, "parallelism": replicas}
    job = {"metadata": {"annotations": {SERVICE_ANNOTATION: "job"}}, "spec": spec}
    name_job_files(job, live, runs_again=True)
    return job, annotation(template, FILES_LINEAGE)


def test_only_successive_runs_of_an_unchanged_job_share_files():
    first, name = applied_job(replicas=2)
    assert applied_job(first, replicas=2)[1] == name != ""
    others = applied_job(), applied_job(first, revision="2")
    assert all(other not in ("", name) for _, other in others)


@pytest.mark.parametrize(
    ("outcome", "revision", "text", "is_discarded"),
    [
        (DevError("no reader"), "2", "stays on its node until the next dev or compose down: no reader", False),
        (Mock(has_baseline=False, left_behind=[]), "2", "is lost: its node has not kept", True),
        (Mock(left_behind=["a.db"]), "2", "compose down: a.db", False),
        (Mock(left_behind=[], written=["a.db"]), "2", "is in the folder", True),
        (Mock(left_behind=[], written=["a.db"]), "1", "is in the folder", False),
    ],
)
async def test_left_files_are_discarded_once_copied_and_without_a_successor(
    tmp_path, monkeypatch, outcome, revision, text, is_discarded
):
    marks = {KEEP_FILES: "web", FILES_LINGER: "true", f"{SOURCES_ANNOTATION}web": "{}", REVISION_ANNOTATION: "1"}
    pod = {"metadata": {"name": "web-1", "uid": "1", "annotations": marks}, "spec": {"containers": [{"name": "web"}]}}
    service = Mock(replicas=[], workload=applied_job(revision=revision)[0])
    said, discard = [], AsyncMock()
    data = application_data.ApplicationData(Mock(clock=VirtualClock()), "shop", "default", tmp_path, said.append)
    data._copy_from = AsyncMock(side_effect=[outcome])
    data._writers = AsyncMock(return_value=[])
    monkeypatch.setattr(application_data, "reader_of", lambda *_, **__: contextlib.nullcontext())
    monkeypatch.setattr(application_data, "list_services", AsyncMock(return_value=[service]))
    monkeypatch.setattr(application_data, "discard_files", discard)
    for has_ended, lines in ((False, 0), (True, 1), (True, 1)):
        listing = Listing([Holder(pod, has_ended)])
        monkeypatch.setattr(application_data, "list_holders", AsyncMock(return_value=listing))
        await data.copy_ended(waits=False)
        assert len(said) == lines
        assert discard.called == (has_ended and is_discarded)
    assert text in said[0]


async def test_files_over_their_limit_are_discarded_once_copied(tmp_path):
    client, pod = AsyncMock(), {"metadata": {"uid": "1"}, "spec": {"nodeName": "far", "containers": []}}
    data = application_data.ApplicationData(client, "shop", "default", tmp_path, Mock())
    data._left_files = AsyncMock(return_value=([(Holder(pod, has_ended=True, is_over_limit=True), True)], []))
    assert await data.copy_ended()
    assert client.request.call_args.args[0] == "DELETE"


def test_a_reader_has_no_storage_limit():
    container = {"name": "web", "resources": {"limits": {"cpu": "1", "ephemeral-storage": "1Mi"}}}
    reader = _reader({"metadata": {"name": "web-1", "uid": "1"}, "spec": {}}, container)
    assert reader["spec"]["containers"][0]["resources"] == {"limits": {"cpu": "1"}}


def test_only_lingering_pods_leave_files_on_the_nodes_that_they_may_run_on():
    def nodes(lingers, **spec):
        template = {"metadata": {"annotations": {FILES_LINGER: lingers}}, "spec": spec | {"containers": []}}
        return file_nodes([{"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": template}}])

    assert nodes("") == set()
    assert nodes("true") == {"*"}
    assert nodes("true", nodeSelector={"kubernetes.io/hostname": "near"}) == {"near"}


@pytest.mark.parametrize("is_removal", [False, True])
@pytest.mark.parametrize(
    ("nodes", "ready", "failing", "code", "warning"),
    [
        (["far"], "Unknown", "call", 503, "the node far is not ready"),
        (["near"], "Unknown", "call", 503, ""),
        (["*"], "True", "call", 503, "the node far cannot be asked: refused"),
        (["*"], "True", "call", 403, "the node far cannot be asked: refused"),
        (["*"], "True", "call", 404, "cannot be asked"),
        (["*"], "True", "list", 403, "are not copied, and stay on their node: refused"),
        (None, "True", "list", 403, "are not copied"),
        ([], "True", "list", 403, ""),
    ],
)
async def test_a_node_that_may_have_files_and_does_not_tell_is_not_taken_for_empty(
    tmp_path, monkeypatch, is_removal, nodes, ready, failing, code, warning
):
    record = None if nodes is None else Record("shop", "default", file_nodes=frozenset(nodes))
    monkeypatch.setattr("sextant._tools.project.copy_back.left_files.read_record", AsyncMock(return_value=record))
    status = {
        "nodeInfo": {"containerRuntimeVersion": "sextant://1"},
        "conditions": [{"type": "Ready", "status": ready}],
    }
    said, client = [], AsyncMock(clock=VirtualClock())
    client.list.return_value = {"items": [{"metadata": {"name": "far"}, "status": status}]}
    getattr(client, failing).side_effect = failure(code, "", "refused")
    data = application_data.ApplicationData(client, "shop", "default", tmp_path, said.append)
    assert await data.copy_ended(is_removal=is_removal) == (not warning)
    assert [warning in line for line in said] == ([True] if warning else [])


@pytest.mark.parametrize(
    ("metadata", "phase", "waits"),
    [({"deletionTimestamp": "now"}, "Succeeded", True), ({}, "Failed", True), ({}, "Running", False)],
)
def test_a_sync_waits_for_the_successor_of_a_pod_that_has_ended_well(metadata, phase, waits):
    status = {"phase": phase, "containerStatuses": [{"state": {"terminated": {"exitCode": 0}}}]}
    assert _is_starting([{"metadata": metadata | {"annotations": {"sync": "web"}}, "status": status}], "web") == waits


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
    monkeypatch.setattr("sextant._tools.cli.commands.dev._target", Mock())
    monkeypatch.setattr("sextant._tools.cli.commands.dev._run", run)
    said = CliRunner().invoke(dev, [str(tmp_path), "--data-dir", str(tmp_path / "d"), *flags], catch_exceptions=False)
    assert runs == [("", True), *later_runs]
    assert ("are in no image" in said.stderr) == (not flags)


@pytest.mark.parametrize(
    ("ending", "answer", "is_built"),
    [
        (KeyboardInterrupt, True, True),
        (KeyboardInterrupt, False, False),
        (KeyboardInterrupt, TimeoutError(), False),
        (asyncio.CancelledError, True, False),
    ],
)
def test_ctrl_c_at_a_terminal_offers_to_build_synced_edits_in(tmp_path, monkeypatch, ending, answer, is_built):
    modes = []

    async def run(_options, _target, mode, synced, **_):
        modes.append(mode)
        if not mode:
            synced.append("web")
            raise ending

    (tmp_path / "Dockerfile").write_text("FROM scratch")
    monkeypatch.setattr("sextant._tools.cli.commands.dev._target", Mock())
    monkeypatch.setattr("sextant._tools.cli.commands.dev._run", run)
    trust = Trust(confirm=AsyncMock(side_effect=[answer]))
    monkeypatch.setattr("sextant._tools.project.trust.asking.Trust", lambda **_: trust)
    said = CliRunner().invoke(dev, [str(tmp_path), "--data-dir", str(tmp_path / "d")], catch_exceptions=False)
    assert modes == (["", "--once"] if is_built else [""])
    assert ("are in no image" in said.stderr) == (not is_built)


@pytest.mark.parametrize("scope", ["", "none"])
async def test_a_silent_node_fails_a_removal_only_if_its_files_are_wanted(monkeypatch, capsys, scope):
    monkeypatch.setenv("SEXTANT_COPY_BACK", scope)
    monkeypatch.setattr(application_data, "services_everywhere", AsyncMock(return_value=[]))
    monkeypatch.setattr(application_data, "list_holders", AsyncMock(return_value=Listing(gaps=["far is not ready"])))
    for name in ("Remover", "Deployer"):
        monkeypatch.setattr(removing, name, Mock(return_value=AsyncMock()))
    session = Mock(place=("shop", "default"), client=Mock(clock=VirtualClock()))
    removal = removing.Removal(session, [])
    await removal.end()
    assert removal.has_left_files == (scope != "none")
    assert "far is not ready" in capsys.readouterr().err


@pytest.mark.parametrize("is_copied", [False, True])
async def test_a_project_whose_files_may_be_left_is_neither_called_empty_nor_forgotten(monkeypatch, is_copied):
    said, forget = [], AsyncMock()
    monkeypatch.setattr(
        "sextant._tools.dev.pipeline.pipeline.read_record", AsyncMock(return_value=Record("shop", "default"))
    )
    monkeypatch.setattr("sextant._tools.dev.pipeline.pipeline.delete_record", forget)
    pipeline = AsyncMock(progress=said.append)
    pipeline._deployer.prune.return_value = [], {}
    pipeline.data.copy_ended.return_value = is_copied
    await Pipeline.delete(pipeline)
    assert any("has nothing" in line for line in said) == forget.called == is_copied
