"""What survives when the runtime's process, a monitor or a pause process is killed."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.runtime.tasks.monitor_link import running_monitors
from tests.support.runtimes import Cri, CRICallError, busybox_archive, config_for, needs_containers, runtime
from tests.support.waits import until

pytestmark = [*needs_containers, pytest.mark.ci]

DAEMON = """
import asyncio, sys
from importlib.util import find_spec
from pathlib import Path
from pkgutil import resolve_name

is_moved = find_spec("sextant._shared")  # 0.5.0 has no such package
shared, containers = ("sextant._shared", "sextant._systems.containers") if is_moved else ("sextant", "sextant")
SystemClock = resolve_name(f"{shared}.foundation.clock:SystemClock")
running = resolve_name(f"{shared}.foundation.lifecycle:running")
RuntimeConfig = resolve_name(f"{containers}.runtime.config:RuntimeConfig")
BridgeConfig = resolve_name(f"{containers}.runtime.net.bridge:BridgeConfig")
RuntimeServer = resolve_name(f"{containers}.runtime.server:RuntimeServer")

async def main():
    config = RuntimeConfig(Path(sys.argv[1]), network=BridgeConfig(sys.argv[2], sys.argv[3]), runc=sys.argv[4])
    async with running({"runtime": RuntimeServer(config, SystemClock())}):
        print("ready", flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


class Daemon:
    """The runtime in a process of its own, to be killed."""

    def __init__(self, directory: Path) -> None:
        self.config = config_for(directory)
        self.group = f"/sextant-test-{self.config.network.name}"
        self.process: subprocess.Popen[bytes] | None = None

    @contextmanager
    def up(self, runc: str = "runc", source: Path | None = None) -> Iterator[Cri]:
        """Start it; the block ends with kill -9."""
        bridge = self.config.network
        argv = [sys.executable, "-c", DAEMON, str(self.config.data_dir), bridge.name, bridge.pod_cidr, runc]
        environment = os.environ | ({"PYTHONPATH": str(source)} if source else {})
        process = subprocess.Popen(argv, stdout=subprocess.PIPE, env=environment)
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n"
            yield Cri(self.config.socket_path, self.group)
        finally:
            process.kill()
            process.communicate()


@pytest.fixture
async def daemon(tmp_path: Path) -> AsyncIterator[Daemon]:
    busybox_archive(tmp_path / "image.tar")
    one = Daemon(tmp_path)
    yield one
    async with runtime(tmp_path, one.config):
        pass  # its end stops and removes everything
    CgroupTree().remove(one.group)


async def load(cri: Cri, tmp_path: Path) -> None:
    await cri.call("ImportImage", "Image", path=str(tmp_path / "image.tar"))


async def test_containers_live_through_a_kill_of_the_runtime(daemon: Daemon, tmp_path: Path) -> None:
    with daemon.up() as cri:
        await load(cri, tmp_path)
        sandbox = await cri.sandbox("p", logDirectory=str(tmp_path / "logs"))
        ticker = "i=0; while true; do echo $i; i=$((i+1)); sleep 0.05; done"
        runs = await cri.run(sandbox, "runs", ["sh", "-c", ticker], logPath="runs.log")
        ends = await cri.run(sandbox, "ends", ["sh", "-c", "sleep 1; echo last; exit 9"], logPath="ends.log")
        created = await cri.create(sandbox, "created", ["sleep", "60"])
        before = await cri.status(runs)
        address = (await cri.call("PodSandboxStatus", podSandboxId=sandbox))["status"]["network"]["ip"]
    await until(lambda: "last" in (tmp_path / "logs" / "ends.log").read_text())
    await until(lambda: " F 30\n" in (tmp_path / "logs" / "runs.log").read_text())
    with daemon.up() as cri:
        await cri.finished(ends)
        after = await cri.status(runs)
        assert after == before
        status = await cri.status(ends)
        assert (status["state"], status["exitCode"], status["reason"]) == ("CONTAINER_EXITED", 9, "Error")
        assert (tmp_path / "logs" / "ends.log").read_text().endswith("stdout F last\n")
        again = (await cri.call("PodSandboxStatus", podSandboxId=sandbox))["status"]
        assert (again["state"], again["network"]["ip"]) == ("SANDBOX_READY", address)
        await cri.call("StartContainer", containerId=created)
        assert (await cri.exec(runs, "echo", "still here"))[0] == "still here\n"
        await cri.call("StopContainer", containerId=runs, timeout=0)
        numbers = [int(line.split(" ")[3]) for line in (tmp_path / "logs" / "runs.log").read_text().splitlines()]
        assert numbers == list(range(len(numbers)))
        assert len(numbers) > 25
        fresh = await cri.sandbox("q")
        other = (await cri.call("PodSandboxStatus", podSandboxId=fresh))["status"]["network"]["ip"]
        assert other != address


async def test_a_start_that_a_kill_cut_short_is_carried_out(daemon: Daemon, tmp_path: Path) -> None:
    slow = tmp_path / "runc"
    hold = "while kill -0 $PPID; do sleep 0.05; done"  # until the runtime is killed
    slow.write_text(f'#!/bin/sh\nfor word; do [ "$word" = start ] && {hold} && exit 1; done\nexec runc "$@"\n')
    slow.chmod(0o755)
    with daemon.up(str(slow)) as cri:
        await load(cri, tmp_path)
        container = await cri.create(await cri.sandbox("p"), "c", ["sleep", "1000"])
        starting = asyncio.ensure_future(cri.call("StartContainer", containerId=container))
        while (await cri.status(container))["state"] != "CONTAINER_RUNNING":
            await SystemClock().sleep(0.01)
    with pytest.raises(TransportError):
        await starting
    with daemon.up() as cri:
        await cri.running(container, "sleep 1000", pid="1")
        assert (await cri.status(container))["state"] == "CONTAINER_RUNNING"
        assert (await cri.exec(container, "cat", "/proc/1/cmdline"))[0] == "sleep\x001000\x00"


async def test_what_is_known_of_containers_outlives_a_release(daemon: Daemon, tmp_path: Path) -> None:
    host = {"securityContext": {"namespaceOptions": {"network": "NODE", "ipc": "NODE", "pid": "NODE"}}}
    with daemon.up() as cri:
        await load(cri, tmp_path)
        container = await cri.run(await cri.sandbox("p"), "c", ["sh", "-c", "exit 3"])
        await cri.finished(container)
        other = await cri.run(await cri.sandbox("h", linux=host), "c", ["sleep", "1000"], linux=host)
        await cri.call("BeginShutdown")
        with pytest.raises(CRICallError, match="shutting down"):
            await cri.sandbox("q")
        await cri.call("ReleaseAll")
        assert str(tmp_path) not in Path("/proc/self/mounts").read_text()
        assert not (Path("/sys/class/net") / daemon.config.network.name).exists()
    for turn in range(2):
        with daemon.up() as cri:
            assert (await cri.status(container))["exitCode"] == 3
            assert (await cri.status(other))["exitCode"] == 137
            assert await cri.sandbox(f"fresh{turn}")
            await cri.call("ReleaseAll")


async def test_a_killed_monitor_ends_its_pod_only(daemon: Daemon, tmp_path: Path) -> None:
    with daemon.up() as cri:
        await load(cri, tmp_path)
        first, second = await cri.sandbox("a"), await cri.sandbox("b")
        doomed = await cri.run(first, "c", ["sleep", "1000"])
        spared = await cri.run(second, "c", ["sleep", "1000"])
        os.kill(int((tmp_path / "runtime" / "sandboxes" / first / "monitor.pid").read_text()), signal.SIGKILL)
        status = await cri.finished(doomed)
        assert (status["exitCode"], status["reason"]) == (255, "Unknown")
        assert (await cri.call("PodSandboxStatus", podSandboxId=first))["status"]["state"] == "SANDBOX_NOTREADY"
        assert (await cri.status(spared))["state"] == "CONTAINER_RUNNING"
        await cri.call("RemovePodSandbox", podSandboxId=first)
        assert not (tmp_path / "runtime" / "sandboxes" / first).exists()


async def test_a_kill_at_any_moment_leaves_nothing_that_cannot_be_removed(daemon: Daemon, tmp_path: Path) -> None:
    for delay in (0.01, 0.05, 0.1, 0.2):
        with daemon.up() as cri:
            await load(cri, tmp_path)
            work = asyncio.ensure_future(_make_pod(cri, f"p{delay}"))
            await SystemClock().sleep(delay)
        with pytest.raises(TransportError):
            await work
    with daemon.up() as cri:
        for item in (await cri.call("ListPodSandbox"))["items"]:
            await cri.call("RemovePodSandbox", podSandboxId=item["id"])
        assert (await cri.call("ListContainers")) == {"containers": []}
        for kind in ("sandboxes", "containers"):
            assert not list((tmp_path / "runtime" / kind).iterdir())
        assert not [path for path in (tmp_path / "runtime" / "network").rglob("*") if path.is_file()]


async def _make_pod(cri: Cri, name: str) -> None:
    for number in range(100):
        sandbox = await cri.sandbox(f"{name}-{number}")
        await cri.run(sandbox, "c", ["sleep", "1000"])


async def test_a_container_whose_sandbox_is_lost_does_not_keep_the_runtime_from_starting(
    daemon: Daemon, tmp_path: Path
) -> None:
    with daemon.up() as cri:
        await load(cri, tmp_path)
        sandbox = await cri.sandbox("p")
        await cri.run(sandbox, "runs", ["sleep", "1000"])
    for record in (tmp_path / "runtime" / "state" / "sandboxes").glob(f"*{sandbox}*"):
        record.unlink()
    with daemon.up() as cri:
        assert (await cri.call("ListContainers")) == {"containers": []}


async def test_the_last_releases_containers_are_adopted(daemon: Daemon, tmp_path: Path, last_release: Path) -> None:
    with daemon.up(source=last_release / "src") as cri:
        await load(cri, tmp_path)
        sandbox = await cri.sandbox("p")
        old = await cri.run(sandbox, "old", ["sleep", "1000"])
        await cri.exec(old, "sh", "-c", "echo kept >/file")
    with daemon.up() as cri:
        assert (await cri.exec(old, "cat", "/file"))[0] == "kept\n"
        assert (await cri.finished(await cri.run(sandbox, "new", ["sh", "-c", "exit 4"])))["exitCode"] == 4
        await cri.call("StopContainer", containerId=old)
        assert (await cri.status(old))["exitCode"] == 137


@pytest.mark.parametrize("is_boot_known", [True, False])
@pytest.mark.long(but_every=2)
async def test_files_that_a_power_cut_left_empty_block_nothing(daemon: Daemon, tmp_path: Path, is_boot_known) -> None:
    root = daemon.config.root
    with daemon.up() as cri:
        await load(cri, tmp_path)
        sandbox = await cri.sandbox("p")
        container = await cri.run(sandbox, "c", ["sleep", "1000"])
    for pid, _ in running_monitors(root / "sandboxes"):
        os.kill(pid, signal.SIGKILL)
    CgroupTree().kill(daemon.group)
    for path in (root / "runc" / container / "state.json", root / "containers" / container / "exit.json"):
        path.write_bytes(b"")
    if is_boot_known:
        (root / "boot-id").write_text("an earlier one")
    with daemon.up() as cri:
        assert (await cri.status(container))["exitCode"] == 255
        assert not list((root / "runc").iterdir())
        await cri.call("RemovePodSandbox", podSandboxId=sandbox)
        assert (await cri.finished(await cri.run(await cri.sandbox("p"), "c", ["true"])))["exitCode"] == 0


async def test_the_last_loaded_image_of_a_repository_stays_pinned(daemon: Daemon, tmp_path: Path) -> None:
    with daemon.up() as cri:
        for name in ("test.local/app:1", "test.local/db:1", "test.local/app:2"):
            write_archive(tmp_path / "one.tar", [write_layer({"name": FileEntry(name.encode())})], name=name, config={})
            await cri.call("ImportImage", "Image", path=str(tmp_path / "one.tar"))
    with daemon.up() as cri:
        images = (await cri.call("ListImages", "Image"))["images"]
    pinned = {image["repoTags"][0] for image in images if image.get("pinned")}
    assert pinned == {"test.local/db:1", "test.local/app:2"}


async def test_a_shutdown_whose_process_has_died_reopens_the_runtime(daemon: Daemon) -> None:
    with daemon.up() as cri:
        down = await asyncio.create_subprocess_exec("sleep", "1000")
        try:
            await cri.call("BeginShutdown", pid=down.pid)
            with pytest.raises(CRICallError, match="shutting down"):
                await cri.sandbox("early")
        finally:
            down.kill()
            await down.wait()
        assert await cri.sandbox("late")
