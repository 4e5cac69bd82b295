"""Last words of containers, and what is cleared up of pods long gone."""

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.kube.apimachinery.status import bad_request
from sextant._systems.kubernetes.node.cleanup.sweep import orphan_pods, remove_strange_logs
from sextant._systems.kubernetes.node.lifecycle.cgroup import PodCgroups
from sextant._systems.kubernetes.node.lifecycle.status_manager import StatusManager
from sextant._systems.kubernetes.node.logs.termination import MAX_FILE_BYTES, TerminationMessages, message_file
from sextant._systems.kubernetes.node.net.network import NodeNetwork, NodeNetworkConfig
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager

World = Any
BOX = Sandbox("s", 0, is_ready=True)


def ended(code: int, attempt: int = 0, message: str = "") -> RuntimePodStatus:
    run = Container(f"c{attempt}", "c", attempt, State.EXITED, "s", exit_code=code, message=message)
    return RuntimePodStatus((BOX,), {"c": (run,)})


def pod(policy: str = "File") -> dict[str, Any]:
    return {"spec": {"containers": [{"name": "c", "terminationMessagePolicy": policy}]}}


@pytest.mark.parametrize(
    ("policy", "code", "file", "expected"),
    [
        ("File", 0, "bye", "bye"),
        ("File", 1, "", ""),
        ("File", 1, None, ""),
        ("FallbackToLogsOnError", 1, "", "line 2\nline 3\n"),
        ("FallbackToLogsOnError", 1, "bye", "bye"),
        ("FallbackToLogsOnError", 0, "", ""),
        ("File", 0, "start" + "x" * 5000, "x" * MAX_FILE_BYTES),
    ],
)
def test_last_words(tmp_path: Path, policy: str, code: int, file: str | None, expected: str) -> None:
    if file is not None:
        place = message_file(tmp_path / "pod", "c", 0)
        place.parent.mkdir(parents=True)
        place.write_text(file)
    logs = tmp_path / "logs" / "c"
    logs.mkdir(parents=True)
    (logs / "0.log").write_text("".join(f"2026-01-01T00:00:00Z stdout F line {n}\n" for n in (2, 3)))
    messages = TerminationMessages(tmp_path / "pod", tmp_path / "logs")
    run = messages.fill(pod(policy), ended(code)).latest("c")
    assert run is not None
    assert run.message == expected


def test_what_the_runtime_says_itself_stays(tmp_path: Path) -> None:
    run = TerminationMessages(tmp_path, tmp_path).fill(pod(), ended(128, message="no such file")).latest("c")
    assert run is not None
    assert run.message == "no such file"


def test_strange_log_directories_go(tmp_path: Path) -> None:
    for name in ("d_p_known", "d_p_gone", "not-ours"):
        (tmp_path / name).mkdir()
    (tmp_path / "d_l_link").symlink_to("/etc")
    remove_strange_logs(tmp_path, {"known"})
    assert sorted(path.name for path in tmp_path.iterdir()) == ["d_l_link", "d_p_known", "not-ours"]
    remove_strange_logs(tmp_path / "missing", {"known"})


@pytest.mark.slow
async def test_orphans_are_found_in_the_runtime_and_on_disk(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    uid = (await world.pod("web"))["metadata"]["uid"]
    (world.directory / "pods" / "long-gone" / "volumes").mkdir(parents=True)
    volumes = VolumeManager(world.directory / "pods")
    found = await orphan_pods(world.agent._cri, volumes, set())
    assert {one["metadata"]["uid"] for one in found} == {uid, "long-gone"}
    assert [one["metadata"]["uid"] for one in await orphan_pods(world.agent._cri, volumes, {uid})] == ["long-gone"]
    await world.pass_time(70)
    assert not (world.directory / "pods" / "long-gone").exists(), "housekeeping has ended it"
    assert world.running("main")


@pytest.mark.slow
async def test_an_old_pod_has_its_logs_rotated(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    meta = (await world.pod("web"))["metadata"]
    path = world.directory / "logs" / f"default_web_{meta['uid']}" / "main" / "0.log"
    path.write_bytes(b"x" * (11 << 20))
    world.runtime.calls.clear()
    await world.until(lambda: not path.exists() and "ReopenContainerLog" in world.runtime.calls, 30)


class NoObjects:
    """An informer of nothing."""

    def __init__(self) -> None:
        self.lister = self

    def add_handler(self, _handler: Any) -> None:
        """Nobody is ever called."""

    def list(self) -> list[Any]:
        return []


async def test_a_node_without_a_pod_network_says_so_and_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setattr("sextant._shared.foundation.programs._SYSTEM_DIRECTORIES", ())
    config = NodeNetworkConfig(bridge="no-such-bridge", gateway="127.0.0.1", api_port=0)
    network = NodeNetwork(config, NoObjects(), NoObjects(), "n")  # type: ignore[arg-type]
    assert network.problem is None
    async with StandaloneHost("network") as host:
        await network.start(host)
        assert network.problem
        assert "ip" in network.problem
        await network.stop()


@pytest.mark.slow
async def test_a_pod_that_comes_during_the_search_is_no_orphan(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    async def overtaken(*arguments: Any) -> Any:
        monkeypatch.undo()
        await world.create(world.pod_of("new"))
        await world.until_ready("new")
        return await orphan_pods(*arguments)

    await world.start()
    monkeypatch.setattr("sextant._systems.kubernetes.node.agent.orphan_pods", overtaken)
    await world.agent._adopt_orphans()
    assert [worker.is_removed for worker in world.agent._workers.values()] == [False]


async def test_a_status_that_is_refused_holds_up_no_other() -> None:
    client, clock = AsyncMock(), VirtualClock()
    client.patch.side_effect = [bad_request("a policy says no"), {}]
    writer = StatusManager(client, clock)
    for name in "ab":
        writer.set({"metadata": {"uid": name, "name": name, "namespace": "d"}}, {"phase": "Running"})
    async with StandaloneHost("node", clock) as host:
        host.spawn(writer.run(), name="statuses")
        await clock.advance(1)
    assert [call.args[1] for call in client.patch.await_args_list] == ["a", "b"]


def test_the_group_of_an_orphan_goes_whatever_its_class_was(tmp_path: Path) -> None:
    (tmp_path / "cgroup.controllers").write_text("cpu memory")
    group = tmp_path / "kubepods/burstable/podlost"
    group.mkdir(parents=True)
    PodCgroups(CgroupTree(tmp_path)).remove({"metadata": {"uid": "lost"}, "spec": {"containers": []}})
    assert list(group.parent.iterdir()) == []


async def test_an_older_status_is_not_written_after_a_newer_one() -> None:
    client, clock = AsyncMock(), VirtualClock()
    writer = StatusManager(client, clock)
    pods = {name: {"metadata": {"uid": name, "name": name, "namespace": "d"}} for name in "ab"}

    async def slow_patch(*_arguments: Any, **_options: Any) -> None:
        await clock.sleep(1)

    client.patch.side_effect = slow_patch
    for found in pods.values():
        writer.set(found, {"phase": "Running"})
    async with StandaloneHost("node", clock) as host:
        host.spawn(writer.run(), name="statuses")
        await clock.advance(0.5)
        writer.set(pods["b"], {"phase": "Failed"})
        host.spawn(writer.flush("b"), name="flush")
        await clock.advance(5)
    written = [(call.args[1], call.args[2]["status"]["phase"]) for call in client.patch.await_args_list]
    assert written == [("a", "Running"), ("b", "Failed")]


def test_no_pod_starts_without_its_limit_on_processes():
    tree = Mock(set_limits=Mock(side_effect=OSError("rejected")))
    pod = {"metadata": {"uid": "u"}, "spec": {"containers": []}}
    PodCgroups(tree).make(pod)
    with pytest.raises(OSError, match="rejected"):
        PodCgroups(tree, pids_limit=100).make(pod)
