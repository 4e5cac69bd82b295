"""Stops a cluster on this machine: its pods, its processes, and then its network, mounts and cgroups."""

import asyncio
import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

from sextant._cluster.layout import SYSTEM_DATA_DIR, Layout
from sextant._cluster.nodes.members import further_nodes, require_cluster_directory
from sextant._cluster.settings import POD_BRIDGE, ClusterSettings, supervisor_pid
from sextant._cluster.supervision.node_resources import has_left_bridge, has_running_pods, other_node
from sextant._cluster.supervision.node_setup import take_down
from sextant._cluster.supervision.orphans import leftovers, stop_leftovers, stop_process
from sextant._cluster.supervision.reserve import make_room
from sextant._cluster.supervision.upgrade_worker import without_worker
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.linux.cgroups import UNLIMITED, CgroupTree, Limits
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.reporting import CommandError, report_progress, report_warning

STOP_SECONDS = 60.0


def stop_cluster(layout: Layout, settings: ClusterSettings) -> None:
    """Stop everything that ``up`` started. The state stays in the data directory."""
    require_cluster_directory(layout, settings)
    with without_worker(layout):
        _stop_everything(layout, settings)


def _stop_everything(layout: Layout, settings: ClusterSettings) -> None:
    pid = supervisor_pid(layout)
    if settings.node and os.geteuid() == 0 and (pid is not None or leftovers(layout)):
        from sextant._cluster.wiring.node_shutdown import end_running_pods

        layouts = [layout, *(node.layout for node in further_nodes(layout, settings))]
        with ThreadPoolExecutor(len(layouts)) as threads:
            list(threads.map(end_running_pods, layouts))
    if pid is not None:
        stop_supervisor(layout, pid)
    stop_leftovers(layout)
    make_room(layout)
    take_down(layout, stop_containers)
    has_pods = has_running_pods(layout)  # perhaps of a start before the last one
    if os.geteuid() != 0:
        from sextant._cluster.rootless.node import stop_node

        stop_node(layout)
    elif has_pods or ((settings.node or has_left_bridge(layout)) and other_node(layout) is None):
        stop_containers(layout)


def stop_supervisor(layout: Layout, pid: int) -> None:
    """Signal the supervisor to stop its child processes, and wait for it to exit."""
    # it may have ended while the pods did, and its number be another's by now
    if supervisor_pid(layout) == pid and not stop_process(pid, STOP_SECONDS):
        report_progress(f"process {pid} did not stop within {STOP_SECONDS:.0f} s and is killed")


def stop_containers(layout: Layout) -> None:
    """Stop and remove every sandbox of this data directory, its network and the service rules."""
    from sextant._cluster.installed import installed
    from sextant._cluster.serve import run_loop
    from sextant._cluster.wiring.nodeconfig import runtime_config
    from sextant._shared.foundation import logs
    from sextant._shared.foundation.clock import SystemClock
    from sextant._shared.foundation.lifecycle import StandaloneHost
    from sextant._shared.foundation.programs import ProgramError
    from sextant._shared.wire.http.client import HttpClient
    from sextant._systems.containers.docker.networks.bridges import remove_bridges
    from sextant._systems.containers.docker.volumes.mounting import remove_mounts
    from sextant._systems.containers.runtime.server import RuntimeServer
    from sextant._systems.kubernetes.node.cleanup.sweep import release_pods
    from sextant._systems.kubernetes.node.cri import RUNTIME, CRIClient, CRIError
    from sextant._systems.kubernetes.node.lifecycle.shutdown import end_pods
    from sextant._systems.kubernetes.node.net.network import remove_rules

    logs.configure(format="text", level="error")  # what this machine lacks was said when the node started

    async def stop() -> int:
        server = RuntimeServer(runtime_config(layout), SystemClock(), installed())
        transport = HttpClient(f"unix://{layout.cri_socket}")
        async with StandaloneHost("runtime") as host:
            await server.start(host)
            try:
                cri = CRIClient(transport)
                try:
                    await end_pods(cri, SystemClock(), tell=report_progress)
                except CRIError as error:
                    report_progress(f"the remaining containers are killed: {error}")
                await cri.call(RUNTIME, "ReleaseAll", {})
            finally:
                await transport.close()
                await server.stop()
        await remove_rules(POD_BRIDGE)
        pods_cgroup = _pods_cgroup(layout)
        await asyncio.to_thread(release_pods, layout.node / "pods", CgroupTree(), pods_cgroup)
        await asyncio.to_thread(_release_cgroups, layout, CgroupTree(), pods_cgroup)
        await asyncio.to_thread(remove_mounts, server.config.root / "docker/mounts")
        await remove_bridges()
        return exit_codes.OK

    try:
        run_loop(stop())
    except (CRIError, ProgramError) as error:
        raise CommandError(f"some containers or rules were left: {error}") from error


def _release_cgroups(layout: Layout, tree: CgroupTree, pods_cgroup: str) -> None:
    """Remove the cluster's own cgroup, or lift the node's limits from one that other programs may use."""
    from sextant._cluster.wiring.nodeconfig import own_cgroup

    if not tree.version or is_in_user_namespace():
        return
    try:
        tree.remove(own_cgroup(layout))
        if tree.exists(pods_cgroup):
            for limits in (Limits(pids=UNLIMITED), Limits(memory_bytes=UNLIMITED)):
                with contextlib.suppress(FileNotFoundError):  # the kernel lacks the controller
                    tree.set_limits(pods_cgroup, limits)
    except OSError as error:
        report_warning(f"the limits of the cgroup {pods_cgroup} may be left: {error}")


def _pods_cgroup(layout: Layout) -> str:
    """Return the pods' parent cgroup, or the default if ``kubelet.yaml`` is invalid.

    A bad file must not prevent unmounting the pods' volumes.
    """
    from sextant._cluster.wiring.nodeconfig import kubelet_configuration, own_cgroup
    from sextant._shared.foundation.config import ConfigError
    from sextant._systems.kubernetes.node.pod.criconfig import PODS_CGROUP

    try:
        return kubelet_configuration(layout).pods_cgroup
    except ConfigError as error:
        default = PODS_CGROUP if layout.root == SYSTEM_DATA_DIR else own_cgroup(layout) + PODS_CGROUP
        report_warning(f"empty cgroups outside {default} may be left: {error}")
        return default
