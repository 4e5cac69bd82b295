"""The runtime as a component: everything put together, found again after a restart, served on a unix socket."""

import asyncio
import logging
import os
import shutil
import signal

from sextant.foundation.cgroups import CgroupTree
from sextant.foundation.clock import Clock
from sextant.foundation.component import Host, Status
from sextant.foundation.files import LockFile
from sextant.foundation.programs import find_program
from sextant.images.content import ContentStore
from sextant.images.oci.platform import host_platform
from sextant.runtime.config import RuntimeConfig
from sextant.runtime.cri.endpoint import Endpoint
from sextant.runtime.cri.image_service import ImageService
from sextant.runtime.cri.runtime_service import RuntimeService
from sextant.runtime.cri.stats import StatsService
from sextant.runtime.cri.streaming import StreamingServer
from sextant.runtime.image.snapshots import Snapshotter
from sextant.runtime.image.store import ImageStore
from sextant.runtime.image.transfer import Transfer
from sextant.runtime.image.volumes import owner_of
from sextant.runtime.net.bridge import BridgeNetwork
from sextant.runtime.pods.containers import ContainerService
from sextant.runtime.pods.execs import ExecService
from sextant.runtime.pods.sandboxes import SandboxService, unmount_sandbox
from sextant.runtime.pods.state import READY, State
from sextant.runtime.system.probe import Findings, probe
from sextant.runtime.system.records import RecordStore
from sextant.runtime.tasks.monitor_link import running_monitors
from sextant.runtime.tasks.runc import Runc
from sextant.wire.http.server import HttpServer, UnixListener

logger = logging.getLogger("sextant.runtime")
_FIREWALL_SECONDS = 60.0


class RuntimeServer:
    """Serves CRI on ``config.socket_path``. Stopping it leaves the containers running: ``StopAll`` ends them."""

    def __init__(self, config: RuntimeConfig, clock: Clock) -> None:
        self.config = config
        self.findings = Findings()
        self._clock = clock
        self._lock = LockFile(config.root / "lock", locks_folder=True)
        self._http: HttpServer | None = None
        self._streaming: StreamingServer | None = None

    async def start(self, host: Host) -> None:
        self.config.root.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._lock.acquire("sextant runtime")
        try:
            endpoint = await self._assemble(host)
            endpoint.run_in(host)
            self.config.socket_path.parent.mkdir(parents=True, exist_ok=True)
            listener = UnixListener(str(self.config.socket_path))
            self._http = HttpServer(endpoint.handle, [listener], clock=self._clock)
            await self._http.start(host)
        except BaseException:
            await self.stop()
            raise
        if self.findings.problem:
            host.report(Status.DEGRADED, self.findings.problem)
        else:
            host.report(Status.READY)

    async def stop(self) -> None:
        for server in (self._http, self._streaming):
            if server:
                await server.stop()
        self._lock.release()

    async def _assemble(self, host: Host) -> Endpoint:
        config, clock = self.config, self._clock
        cgroups = CgroupTree(config.cgroup_root)
        self.findings = await probe(config.runc, config.root, cgroups)
        state = State(config.root)
        content = ContentStore(config.root / "content")
        use_overlay = self.findings.has_overlay if config.snapshotter == "auto" else config.snapshotter == "overlayfs"
        snapshotter = Snapshotter(config.root / "snapshots", use_overlay=use_overlay)
        platform = host_platform()
        images = ImageStore(RecordStore(config.root / "images", is_durable=True), content, snapshotter, platform)
        runc = Runc(find_program(config.runc) or config.runc, config.root / "runc")
        network = BridgeNetwork(config.network, config.root / "network")
        sandboxes = SandboxService(state, network, clock)
        containers = ContainerService(
            state=state,
            sandboxes=sandboxes,
            images=images,
            snapshotter=snapshotter,
            runc=runc,
            cgroups=cgroups,
            clamps=self.findings.clamps,
            default_cgroup_parent=config.default_cgroup_parent,
            clock=clock,
        )
        sandboxes.containers = containers
        containers.run_in(host)
        execs = ExecService(state, containers, runc, clock)
        self._streaming = StreamingServer(config.stream_host, state, containers, execs, clock)
        await self._streaming.start(host)
        if not self.findings.problem:
            await _recover(state, sandboxes, containers, network, snapshotter, runc)
            await network.start()
            host.spawn(_keep_open(network, self._clock), name="firewall")
        runtime = RuntimeService(
            state=state,
            sandboxes=sandboxes,
            containers=containers,
            execs=execs,
            images=images,
            stats=StatsService(state, cgroups, snapshotter, clock),
            streaming=self._streaming,
            network=network,
            findings=self.findings,
        )
        image_service = ImageService(
            images=images,
            content=content,
            snapshotter=snapshotter,
            transfer=Transfer(
                images,
                content,
                platform,
                clock,
                config.insecure_registries,
                (config.data_dir / "certs.d", *config.registry_directories),
            ),
            state=state,
            host=platform,
            clock=clock,
        )
        return Endpoint(runtime, image_service)


async def _keep_open(network: BridgeNetwork, clock: Clock) -> None:
    """Docker may be installed or started after this process."""
    while True:
        await clock.sleep(_FIREWALL_SECONDS)
        await network.pass_firewall()


async def _recover(
    state: State,
    sandboxes: SandboxService,
    containers: ContainerService,
    network: BridgeNetwork,
    snapshotter: Snapshotter,
    runc: Runc,
) -> None:
    """Take over what an earlier process left running, and clear what it left half made."""
    for sandbox in list(state.sandboxes.values()):
        if sandbox.state == READY:
            network.restore(sandbox.id, sandbox.address, sandbox.config.get("portMappings") or [])
            containers.watch(sandbox)
    for container in list(state.containers.values()):
        if container.sandbox_id not in state.sandboxes or not state.directory(container).exists():
            await containers.remove(container)
    for name in await runc.list_ids():
        if name not in state.containers:
            await runc.delete(name)
    for snapshot in snapshotter.all():
        if snapshot.kind == "active" and owner_of(snapshot.key) not in state.containers:
            await asyncio.to_thread(snapshotter.remove, snapshot.key)
    for directory in state.container_directory.iterdir():
        if directory.name not in state.containers:
            shutil.rmtree(directory)
    await _clear_sandboxes(state, sandboxes, network)


async def _clear_sandboxes(state: State, sandboxes: SandboxService, network: BridgeNetwork) -> None:
    ready = {sandbox.id for sandbox in state.sandboxes.values() if sandbox.state == READY}
    for pid, directory in running_monitors(state.sandbox_directory):
        if directory.name not in ready:
            logger.warning("pod monitor pid=%d directory=%s belongs to no sandbox: killed", pid, directory)
            os.kill(pid, signal.SIGKILL)
    for sandbox in [s for s in state.sandboxes.values() if not s.monitor_pid and s.state != READY and not s.namespaces]:
        # its making was cut short: nobody has learnt of it
        if not state.containers_of(sandbox.id):
            await sandboxes.discard(sandbox)
    for directory in state.sandbox_directory.iterdir():
        if directory.name not in state.sandboxes:
            unmount_sandbox(directory)
            shutil.rmtree(directory)
    for owner in set(network.pool.owners().values()) - state.sandboxes.keys():
        await network.detach(owner)
