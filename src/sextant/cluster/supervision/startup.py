"""Starting a cluster's supervisor, in the foreground or in a session of its own."""

import os
import shlex
import subprocess
import sys

import click

from sextant.cluster.layout import Layout
from sextant.cluster.serve import run_loop
from sextant.cluster.settings import ClusterSettings, SupervisorLock, load_settings
from sextant.cluster.supervision.orphans import STOP_SECONDS, stop_process
from sextant.cluster.supervision.readiness import check_api, check_node, wait_until
from sextant.cluster.supervision.supervisor import Part, Supervisor
from sextant.cluster.supervision.waiting import wait_for_cluster
from sextant.cluster.systems import CONTROL_PLANE, NODE, chosen
from sextant.foundation import exit_codes, logs
from sextant.foundation.clock import SystemClock
from sextant.foundation.tracing import ENDPOINT_VARIABLE


def start_detached(layout: Layout, settings: ClusterSettings) -> int:
    """Start the supervisor in a session of its own and wait until the cluster is ready."""
    arguments = [sys.executable, "-P", "-m", "sextant", "up", "--supervise", "--data-dir", str(layout.root)]
    since = SystemClock().now()
    layout.parts_file.unlink(missing_ok=True)
    with layout.supervisor_log.open("ab") as log:
        process = subprocess.Popen(  # noqa: S603 - our own command
            arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    try:
        code = wait_for_cluster(layout, settings, since, process.poll)
    except KeyboardInterrupt:
        click.echo("\ninterrupted: what has been started is stopped again", err=True)
        # its parts have a deadline of their own each
        stop_process(process.pid, STOP_SECONDS * (len(chosen(settings)) + 1))
        raise
    if code == exit_codes.OK:
        say_ready(layout, settings)
    return code


def join_running(layout: Layout) -> int:
    """Another ``up`` came first: wait until its cluster is ready."""
    settings = load_settings(layout) or ClusterSettings()
    code = wait_for_cluster(layout, settings, 0.0, lambda: None)
    if code == exit_codes.OK:
        click.echo(str(layout.kubeconfig))
    return code


def supervise(layout: Layout, settings: ClusterSettings) -> int:
    """Keep the parts running until a signal."""
    lock = SupervisorLock(layout.supervisor_lock)
    if not lock.acquire():
        raise click.ClickException(f"another supervisor runs the cluster in {layout.root}")
    logs.configure(format="text", level="info")
    os.environ["SEXTANT_DATA_DIR"] = str(layout.root)  # where the parts look for what they are not told

    async def run() -> int:
        supervisor = Supervisor(parts_of(layout, settings), SystemClock(), layout.parts_file)
        await supervisor.run(lambda: say_ready(layout, settings))
        return exit_codes.OK

    return run_loop(run())


def parts_of(layout: Layout, settings: ClusterSettings) -> list[Part]:
    """Return the processes of a cluster, in the order of their start."""
    name = settings.effective_node_name
    asked = {
        CONTROL_PLANE: lambda _since: wait_until(lambda: check_api(layout)),
        NODE: lambda since: wait_until(lambda: check_node(layout, name, since)),
    }
    traced = {ENDPOINT_VARIABLE: "http://127.0.0.1:4318"} if _has_telemetry(settings) else {}
    return [
        Part(
            system.name,
            system.command(layout),
            system.log_file(layout),
            asked.get(system.name),
            default_environment=traced,
        )
        for system in chosen(settings)
    ]


def _has_telemetry(settings: ClusterSettings) -> bool:
    return any(system.name == "telemetry" for system in chosen(settings))


def say_ready(layout: Layout, settings: ClusterSettings) -> None:
    if CONTROL_PLANE not in [system.name for system in chosen(settings)]:
        click.echo(f"ready: {', '.join(system.name for system in chosen(settings))}", err=True)
        return
    click.echo(f"the cluster is ready at {settings.server_url}", err=True)
    if any(system.name == "metrics" for system in chosen(settings)):
        click.echo("pods and metrics: http://127.0.0.1:9090", err=True)
    if _has_telemetry(settings):
        click.echo("traces and logs: http://127.0.0.1:16686", err=True)
    click.echo(f"kubeconfig: export KUBECONFIG={shlex.quote(str(layout.kubeconfig))}", err=True)
    click.echo(str(layout.kubeconfig))
