"""``sextant down``: stop everything ``up`` started, containers too."""

import asyncio
import contextlib
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cluster.layout import SYSTEM_DATA_DIR, Layout
from sextant.cluster.nodes.members import further_nodes, require_cluster_directory
from sextant.cluster.settings import POD_BRIDGE, load_settings, supervisor_pid
from sextant.cluster.supervision.node_resources import has_left_bridge, has_running_pods, other_node
from sextant.cluster.supervision.node_setup import take_down
from sextant.cluster.supervision.orphans import leftovers, stop_leftovers, stop_process
from sextant.cluster.supervision.reserve import make_room
from sextant.foundation import exit_codes
from sextant.foundation.cgroups import UNLIMITED, CgroupTree, Limits
from sextant.foundation.privileges import is_in_user_namespace

STOP_SECONDS = 60.0


@click.command()
@data_dir_option
def down(data_dir: Path) -> int:
    """Stop the cluster and its containers on this machine. Its state stays in the data directory.

    \b
    Examples:
      sextant down
      sextant down --data-dir ./c
    """
    layout = Layout(data_dir.absolute())
    settings = load_settings(layout)
    if settings is None:
        click.echo(f"there is no cluster in {layout.root}", err=True)
        return exit_codes.OK
    require_cluster_directory(layout, settings)
    pid = supervisor_pid(layout)
    if settings.node and os.geteuid() == 0 and (pid is not None or leftovers(layout)):
        from sextant.cluster.wiring.node_shutdown import end_running_pods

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
        from sextant.cluster.rootless.node import stop_node

        stop_node(layout)
    elif has_pods or ((settings.node or has_left_bridge(layout)) and other_node(layout) is None):
        stop_containers(layout)
    click.echo("the cluster is stopped", err=True)
    return exit_codes.OK


def stop_supervisor(layout: Layout, pid: int) -> None:
    """Signal the supervisor to stop its child processes, and wait for it to exit."""
    # it may have ended while the pods did, and its number be another's by now
    if supervisor_pid(layout) == pid and not stop_process(pid, STOP_SECONDS):
        click.echo(f"process {pid} did not stop within {STOP_SECONDS:.0f} s and is killed", err=True)


def stop_containers(layout: Layout) -> None:
    """Stop and remove every sandbox of this data directory, its network and the service rules."""
    from sextant.cluster.installed import installed
    from sextant.cluster.serve import run_loop
    from sextant.cluster.wiring.nodeconfig import runtime_config
    from sextant.foundation import logs
    from sextant.foundation.clock import SystemClock
    from sextant.foundation.lifecycle import StandaloneHost
    from sextant.foundation.programs import ProgramError
    from sextant.node.cleanup.sweep import release_pods
    from sextant.node.cri import RUNTIME, CRIClient, CRIError
    from sextant.node.lifecycle.shutdown import end_pods
    from sextant.node.net.network import remove_rules
    from sextant.runtime.server import RuntimeServer
    from sextant.wire.http.client import HttpClient

    logs.configure(format="text", level="error")  # what this machine lacks was said when the node started

    async def stop() -> int:
        server = RuntimeServer(runtime_config(layout), SystemClock(), installed())
        transport = HttpClient(f"unix://{layout.cri_socket}")
        async with StandaloneHost("runtime") as host:
            await server.start(host)
            try:
                cri = CRIClient(transport)
                try:
                    await end_pods(cri, SystemClock(), tell=lambda line: click.echo(line, err=True))
                except CRIError as error:
                    click.echo(f"the remaining containers are killed: {error}", err=True)
                await cri.call(RUNTIME, "ReleaseAll", {})
            finally:
                await transport.close()
                await server.stop()
        await remove_rules(POD_BRIDGE)
        pods_cgroup = _pods_cgroup(layout)
        await asyncio.to_thread(release_pods, layout.node / "pods", CgroupTree(), pods_cgroup)
        await asyncio.to_thread(_release_cgroups, layout, CgroupTree(), pods_cgroup)
        return exit_codes.OK

    try:
        run_loop(stop())
    except (CRIError, ProgramError) as error:
        raise click.ClickException(f"some containers or rules were left: {error}") from error


def _release_cgroups(layout: Layout, tree: CgroupTree, pods_cgroup: str) -> None:
    """Remove the cluster's own cgroup, or lift the node's limits from one that other programs may use."""
    from sextant.cluster.wiring.nodeconfig import own_cgroup

    if not tree.version or is_in_user_namespace():
        return
    try:
        tree.remove(own_cgroup(layout))
        if tree.exists(pods_cgroup):
            for limits in (Limits(pids=UNLIMITED), Limits(memory_bytes=UNLIMITED)):
                with contextlib.suppress(FileNotFoundError):  # the kernel lacks the controller
                    tree.set_limits(pods_cgroup, limits)
    except OSError as error:
        click.echo(f"warning: the limits of the cgroup {pods_cgroup} may be left: {error}", err=True)


def _pods_cgroup(layout: Layout) -> str:
    """Return the pods' parent cgroup, or the default if ``kubelet.yaml`` is invalid.

    A bad file must not prevent unmounting the pods' volumes.
    """
    from sextant.cluster.wiring.nodeconfig import kubelet_configuration, own_cgroup
    from sextant.foundation.config import ConfigError
    from sextant.node.pod.criconfig import PODS_CGROUP

    try:
        return kubelet_configuration(layout).pods_cgroup
    except ConfigError as error:
        default = PODS_CGROUP if layout.root == SYSTEM_DATA_DIR else own_cgroup(layout) + PODS_CGROUP
        click.echo(f"warning: empty cgroups outside {default} may be left: {error}", err=True)
        return default
