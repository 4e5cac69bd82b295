"""containerd's Containers and Tasks services, with real containers."""

import asyncio
import base64
import os
import signal
from dataclasses import replace
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.wire.grpc import GrpcError
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._systems.containers.runtime.containerd.execution.specs import pack_spec
from sextant._systems.containers.runtime.containerd.protocol import CGROUPS, SCHEMA, pack
from sextant._systems.containers.runtime.tasks.monitor_link import running_monitors
from tests.integration.test_runtime_restart import Daemon
from tests.support.runtimes import config_for, needs_containers, runtime
from tests.support.waits import becomes, until

pytestmark = needs_containers


def process(script):
    return {"args": ["/busybox", "sh", "-c", script], "cwd": "/", "env": ["PATH=/"]}


class Client:
    """Calls the API, for containers whose root file system is the directory ``rootfs``."""

    def __init__(self, config, namespace="test"):
        self.config = config
        self.namespace = namespace
        self.group = f"/sextant-test-{config.network.name}"
        self.rootfs = config.data_dir / "rootfs"
        if not self.rootfs.exists():
            self.rootfs.mkdir()
            (self.rootfs / "busybox").write_bytes(Path("/bin/busybox").read_bytes())
            (self.rootfs / "busybox").chmod(0o755)

    async def call(self, service, method, **request):
        name = f"containerd.services.{service.lower()}.v1.{service}"
        signature = SCHEMA.methods(name)[method]
        channel = GrpcChannel(f"unix://{self.config.socket_path}")
        try:
            data, metadata = SCHEMA.encode(signature.request, request), [("containerd-namespace", self.namespace)]
            return SCHEMA.decode(signature.reply, await channel.unary(f"/{name}/{method}", data, metadata=metadata))
        finally:
            await channel.close()

    async def task(self, method, id_, **request):
        return await self.call("Tasks", method, containerId=id_, **request)

    async def create(self, id_, script, **request):
        spec = {
            "ociVersion": "1.0.2",
            "root": {"path": "rootfs"},
            "process": process(script) | {"terminal": request.get("terminal", False)},
            "mounts": [
                {"destination": "/proc", "type": "proc", "source": "proc"},
                {"destination": "/dev", "type": "tmpfs", "source": "tmpfs"},
                {"destination": "/dev/pts", "type": "devpts", "source": "devpts", "options": ["ptmxmode=0666"]},
            ],
            "linux": {"cgroupsPath": f"{self.group}/{id_}", "namespaces": [{"type": "pid"}, {"type": "mount"}]},
        }
        container = {"id": id_, "runtime": {"name": "runc"}, "spec": pack_spec("Spec", orjson.dumps(spec))}
        await self.call("Containers", "Create", container=container)
        rootfs = [{"type": "bind", "source": str(self.rootfs), "options": ["rbind"]}]
        return (await self.task("Create", id_, rootfs=rootfs, **request))["pid"]

    async def run(self, id_, script, **request):
        await self.create(id_, script, **request)
        return (await self.task("Start", id_))["pid"]

    async def exec(self, id_, exec_id, spec, **request):
        await self.task("Exec", id_, execId=exec_id, spec=pack_spec("Process", orjson.dumps(spec)), **request)
        return (await self.task("Start", id_, execId=exec_id))["pid"]

    async def exit_status(self, id_, exec_id=""):
        return (await self.task("Wait", id_, execId=exec_id))["exitStatus"]

    async def statuses(self):
        return {one["id"]: one["status"] for one in (await self.call("Tasks", "List"))["tasks"]}

    async def has_left_nothing(self):
        await becomes(lambda: list(running_monitors(self.config.task_root)), [])
        assert str(self.config.task_root) not in Path("/proc/self/mountinfo").read_text()
        assert not self.config.task_root.exists()
        assert not CgroupTree().pids(self.group)


@pytest.fixture
async def client(tmp_path):
    one = Client(replace(config_for(tmp_path), state_dir=tmp_path / "state"))
    async with runtime(tmp_path, one.config) as one.cri:
        yield one
    await one.has_left_nothing()


@pytest.mark.long
async def test_fifos_lose_nothing_and_stdin_outlasts_its_writers(client, tmp_path):
    fifos = {name: str(tmp_path / name) for name in ("stdin", "stdout")}
    for path in fifos.values():
        os.mkfifo(path)
    await client.run("c", "seq 100000; cat; exit 3", **fifos)
    for line in ("a\n", "b\n"):
        Path(fifos["stdin"]).write_text(line)
    await client.task("CloseIO", "c", stdin=True)
    output = await asyncio.to_thread(Path(fifos["stdout"]).read_text)
    assert output.split() == [*map(str, range(1, 100001)), "a", "b"]
    assert await client.exit_status("c") == 3


@pytest.mark.long
async def test_a_terminal_is_resized_and_logged_by_a_program(client, tmp_path):
    logger = tmp_path / "logger"
    logger.write_text('#!/bin/sh\ntrap "" TERM; exec 5>&- >"$2"; echo $CONTAINER_NAMESPACE $CONTAINER_ID; cat <&3\n')
    logger.chmod(0o755)
    await client.create("c", "stty size", terminal=True, stdout=f"binary://{logger}?to={tmp_path}/log")
    await client.task("ResizePty", "c", height=12, width=34)
    await client.task("Start", "c")
    assert await client.exit_status("c") == 0
    await client.task("Delete", "c")
    assert (tmp_path / "log").read_bytes() == b"test c\n12 34\r\n"


@pytest.mark.long
async def test_a_terminal_needs_no_fifo_for_stderr(client, tmp_path):
    os.mkfifo(stdout := tmp_path / "stdout")
    await client.run("c", "echo late >&2", terminal=True, stdout=str(stdout), stderr=str(tmp_path / "absent"))
    assert await client.exit_status("c") == 0
    assert await asyncio.to_thread(stdout.read_bytes) == b"late\r\n"


@pytest.mark.long
async def test_a_running_task_is_limited_measured_and_paused_but_not_deleted(client):
    pid = await client.run("c", "exec sleep 1000")
    await client.task("Update", "c", resources=pack_spec("LinuxResources", b'{"pids": {"limit": 77}}'))
    (data,) = [one["data"] for one in (await client.call("Tasks", "Metrics", filters=["id==c"]))["metrics"]]
    assert CGROUPS.decode(data["typeUrl"], base64.b64decode(data["value"]))["pids"]["limit"] == 77
    assert (await client.task("ListPids", "c"))["processes"] == [{"pid": pid}]
    with pytest.raises(GrpcError, match="cannot delete a running container"):
        await client.task("Delete", "c")
    with pytest.raises(GrpcError, match="cannot delete running task"):
        await client.call("Containers", "Delete", id="c")
    for method, status in (("Pause", "PAUSED"), ("Resume", "RUNNING"), ("Pause", "PAUSED")):
        await client.task(method, "c")
        assert await client.statuses() == {"c": status}


@pytest.mark.long
async def test_a_failed_creation_names_its_cause_and_leaves_nothing(client):
    for id_, request, cause in (
        ("a", {"stdout": "syslog://here"}, "unknown STDIO scheme syslog"),
        ("b", {"stdout": "/no/such/fifo"}, "/no/such/fifo"),
        ("c", {"stdout": "binary-v2:///bin/true"}, "did not call ready"),
        ("../d", {}, "must match"),
    ):
        with pytest.raises(GrpcError, match=cause):
            await client.create(id_, "true", **request)
        await client.has_left_nothing()


@pytest.mark.long
async def test_a_task_whose_monitor_dies_is_killed(client):
    await client.run("c", "sleep 1000")
    os.kill(int((client.config.task_root / "test+c" / "monitor.pid").read_text()), signal.SIGKILL)
    assert await client.exit_status("c") == 137
    await becomes(lambda: CgroupTree().pids(client.group), [])


@pytest.mark.long
async def test_a_pod_appears_as_cadvisor_expects_and_takes_an_exec(client):
    client.namespace = "k8s.io"
    sandbox = await client.cri.sandbox("p")
    container = await client.cri.run(sandbox, "c", ["sleep", "1000"])
    listed = (await client.call("Containers", "List"))["containers"]
    kinds = {one["id"]: one["labels"]["io.cri-containerd.kind"] for one in listed}
    assert kinds == {sandbox: "sandbox", container: "container"}
    pause, init = [(await client.task("Get", id_))["process"]["pid"] for id_ in (sandbox, container)]
    assert CgroupTree().pids(f"{client.group}/p/{sandbox}") == [pause]
    assert Path(f"/proc/{pause}/ns/net").samefile(f"/proc/{init}/ns/net")
    await client.exec(container, "e", {"args": ["/bin/sh", "-c", "test -e /data/kept && exit 4"], "cwd": "/"})
    assert await client.exit_status(container, "e") == 4
    await client.cri.call("StopPodSandbox", podSandboxId=sandbox)
    assert await client.statuses() == {}
    assert not CgroupTree().exists(f"{client.group}/p/{sandbox}")


@pytest.fixture
async def daemon(tmp_path):
    one = Daemon(tmp_path)
    yield one
    async with runtime(tmp_path, one.config):
        pass  # its end stops and removes everything
    await Client(one.config).has_left_nothing()


@pytest.mark.ci
async def test_a_kill_of_the_runtime_loses_no_task_output_or_exit_status(daemon, tmp_path):
    client, gated = Client(daemon.config), "until test -e /go; do sleep 0.1; done; echo last; exit "
    with daemon.up():
        await client.run("runs", "sleep 1000")
        await client.create("created", "exit 5")
        await client.run("ends", gated + "9", stdout=f"file://{tmp_path}/log")
        await client.exec("runs", "e", process(gated + "8"))
    (client.rootfs / "go").touch()
    await becomes(lambda: len([*daemon.config.task_root.glob("*/exit.json")]), 1)
    with daemon.up():
        assert await client.statuses() == {"runs": "RUNNING", "created": "CREATED", "ends": "STOPPED"}
        assert (await client.task("Delete", "ends"))["exitStatus"] == 9
        assert (tmp_path / "log").read_text() == "last\n"
        assert await client.exit_status("runs", "e") == 8
        await client.task("Start", "created")
        assert await client.exit_status("created") == 5


@pytest.mark.long
@pytest.mark.parametrize(("then", "statuses"), [('exec runc "$@"', {"c": "CREATED"}), ("exit 1", {})])
async def test_a_creation_that_a_kill_cuts_short_is_finished_or_undone(daemon, tmp_path, then, statuses):
    client, runc = Client(daemon.config), tmp_path / "runc"
    runc.write_text(f"#!/bin/sh\nPATH=$PATH:/usr/sbin; touch $0.in; until test -e $0.go; do sleep 0.1; done; {then}\n")
    runc.chmod(0o755)
    with daemon.up():
        options = pack("containerd.runc.v1.Options", {"binaryName": str(runc)})
        creating = asyncio.ensure_future(client.create("c", "true", options=options))
        await until(runc.with_suffix(".in").exists)
    with pytest.raises(GrpcError):
        await creating
    runc.with_suffix(".go").touch()
    with daemon.up():
        assert await client.statuses() == statuses
        assert daemon.config.task_root.exists() == bool(statuses)
