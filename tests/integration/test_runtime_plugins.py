"""The plug-in graph; the built-in plug-ins and the examples against the conformance kit."""

import asyncio
import os
import runpy
import shutil
import subprocess
import sys
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path

import orjson
import pytest

from sextant._shared.cri.api import RUNTIME, SCHEMA
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.foundation.registry import Factory, Registry
from sextant._shared.images.content import ContentStore
from sextant._shared.wire.grpc import GrpcError
from sextant._shared.wire.grpc.stubs import Stub
from sextant._systems.containers.runtime.config import HandlerConfig
from sextant._systems.containers.runtime.image.differ import Differ
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.plugins.graph import PluginError
from sextant._systems.containers.runtime.server import RuntimeServer
from sextant._systems.containers.runtime.system.mounts import unmount
from sextant._systems.kubernetes.node.cri import CRIClient, channel_to
from sextant._tools.testkit import runtime_conformance as kit
from tests.support.peers import find_peer, peer
from tests.support.runtimes import busybox_archive, config_for, needs_containers, runtime

pytestmark = [pytest.mark.ci, *needs_containers]

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "examples/runtime-plugins/edge_plugins.py"))
SHIM = find_peer("containerd-shim-runc-v2")


def registry_of(*factories: Factory) -> Registry:
    registry = Registry()
    for factory in factories:
        registry.add(factory)
    return registry


async def test_the_built_in_stores(tmp_path: Path) -> None:
    kit.check_content(ContentStore(tmp_path / "content"))
    await kit.check_differ(Differ(), tmp_path)
    kit.check_snapshotter(lambda: Snapshotter(tmp_path / "snapshots", use_overlay=False))


async def test_a_snapshotter_of_another_package(tmp_path: Path) -> None:
    config = replace(config_for(tmp_path), snapshotter="memory", state_dir=tmp_path)
    try:
        kit.check_snapshotter(lambda: EXAMPLE["MemorySnapshotter"](tmp_path / "snapshots", "20m"))
        await kit.check_runtime(config, registry_of(EXAMPLE["SNAPSHOTTER"]), busybox_archive(tmp_path / "image.tar"))
        assert not (config.root / "snapshots").exists()
    finally:
        unmount(tmp_path / "snapshots")


@pytest.mark.skipif(not SHIM, reason="containerd-shim-runc-v2 is not installed")
async def test_a_shim(tmp_path: Path) -> None:
    config = replace(config_for(tmp_path), handlers={"shim": HandlerConfig(shim=SHIM)})
    await kit.check_runtime(config, Registry(), busybox_archive(tmp_path / "image.tar"), "shim")


@pytest.mark.skipif(
    not shutil.which("crun") or os.path.ismount("/sys/fs/cgroup/unified"),
    reason="needs crun, and cgroups that are not hybrid",
)
async def test_crun(tmp_path: Path) -> None:
    await kit.check_runtime(config_for(tmp_path), Registry(), busybox_archive(tmp_path / "image.tar"), "crun")


@pytest.mark.skipif(not Path("/usr/lib/cni/ptp").exists(), reason="containernetworking-plugins is not installed")
async def test_cni_plugins(tmp_path: Path) -> None:
    config = replace(config_for(tmp_path), cni_conf_dir=tmp_path)
    ipam = {"type": "host-local", "subnet": config.network.pod_cidr, "dataDir": str(tmp_path)}
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": ipam}, {"type": "bandwidth"}]}
    (tmp_path / "10-pods.conflist").write_bytes(orjson.dumps(network))
    await kit.check_runtime(config, Registry(), busybox_archive(tmp_path / "image.tar"))
    assert sorted(path.name for path in (tmp_path / "pods").iterdir()) == ["last_reserved_ip.0", "lock"]


async def test_a_failure_takes_down_only_what_requires_it(tmp_path: Path) -> None:
    dependent = Factory(
        "runtime.audit", "log", dict, lambda _, deps: deps["image-verifier"].single(), ("image-verifier",)
    )
    settings = {"io.containerd.image-verifier.v1.size": {"megabyte": 1}}
    config = replace(
        config_for(tmp_path),
        plugins=settings,
        cni_conf_dir=tmp_path,
        disabled_plugins=("io.containerd.gc.v1.scheduler",),
    )
    plugins = registry_of(dependent, EXAMPLE["VERIFIER"])
    async with running({"runtime": RuntimeServer(config, SystemClock(), plugins)}):
        command = [
            sys.executable,
            "-m",
            "sextant",
            "ctr",
            "-a",
            config.socket_path,
            "plugins",
            "ls",
            "--data-dir",
            tmp_path,
        ]
        rows = (await asyncio.to_thread(subprocess.check_output, command, text=True)).splitlines()
    states = {name: status for _, name, _, status in map(str.split, rows)}
    assert [states[name] for name in ("size", "log", "scheduler", "cri")] == ["error", "error", "skip", "ok"]
    async with StandaloneHost("runtime") as host:
        with pytest.raises(PluginError, match="unknown key 'megabyte'"):
            await RuntimeServer(
                replace(config, required_plugins=("io.containerd.audit.v1.log",)), SystemClock(), plugins
            ).start(host)


async def test_containerds_api_is_served_without_the_cri_and_can_be_required(tmp_path: Path, caplog) -> None:
    config = replace(
        config_for(tmp_path),
        cni_conf_dir=tmp_path,
        disabled_plugins=("io.containerd.grpc.v1.cri", "io.containerd.grpc.v1.diff"),
        required_plugins=("io.containerd.grpc.v1.tasks", "io.containerd.service.v1.images-service"),
    )
    async with running({"runtime": RuntimeServer(config, SystemClock())}):
        command = [peer("ctr"), "--address", config.socket_path, "tasks", "ls"]
        assert (await asyncio.to_thread(subprocess.check_output, command)).split() == [b"TASK", b"PID", b"STATUS"]
        channel = channel_to(config.socket_path)
        with pytest.raises(GrpcError, match="listed in disabled_plugins"):
            await Stub(channel, SCHEMA, RUNTIME).call("Version", {})
        await channel.close()
    assert "disabling plugin io.containerd.grpc.v1.diff is without effect" in caplog.text
    for name, reason in [("cri.v1.images", "disabled_plugins"), ("grpc.v1.sandboxes", "not installed")]:
        server = RuntimeServer(replace(config, required_plugins=(f"io.containerd.{name}",)), SystemClock())
        async with StandaloneHost("runtime") as host:
            with pytest.raises(PluginError, match=reason):
                await server.start(host)


async def test_an_ordinary_end_is_told_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with runtime(tmp_path) as cri:
        sandbox = await cri.sandbox("p", linux={"cgroupParent": cri.group})
        container = await cri.run(sandbox, "c", ["sleep", "1000"])
        channel, sent, told = channel_to(tmp_path / "runtime/cri.sock"), asyncio.Event(), []

        async def remove() -> None:
            await sent.wait()
            await CRIClient(channel).remove_sandbox(sandbox)

        removing = asyncio.create_task(remove())
        async with aclosing(Stub(channel, SCHEMA, RUNTIME).stream("GetContainerEvents", {}, sent.set)) as events:
            while (sandbox, "DELETED") not in told:
                event = await anext(events)
                told.append((event["containerId"], event["containerEventType"].split("_")[1]))
        await removing
        await channel.close()
    assert told == [(container, "STOPPED"), (sandbox, "STOPPED"), (container, "DELETED"), (sandbox, "DELETED")]
    assert "has died" not in caplog.text
