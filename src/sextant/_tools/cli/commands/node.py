"""``sextant node``: remove a machine that has joined; stop and start the further nodes of ``up --nodes``."""

import re
from functools import partial
from pathlib import Path

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import FurtherNode, further_nodes
from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._cluster.supervision.process_status import Phase, ProcessState, load_states
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.data_dir import data_dir_option

STOP_SECONDS = 60.0


@click.group(cls=Group, hints=dict.fromkeys(("ls", "list"), "'sextant get nodes' lists the nodes."))
def node() -> None:
    """Remove a machine that has joined, or stop and start the further nodes of 'up --nodes'.

    \b
    Examples:
      sextant node remove worker-1
      sextant node stop laptop-2
      sextant node start laptop-2
    """


@node.command()
@click.argument("name")
@data_dir_option
def stop(name: str, data_dir: Path) -> int:
    """Stop a further node of 'up --nodes' and its containers without draining it, as if its machine were shut down.

    \b
    Examples:
      sextant node stop laptop-2
    """
    from sextant._cluster.serve import run_loop
    from sextant._cluster.shutdown import stop_containers
    from sextant._cluster.supervision.node_setup import stop_pods
    from sextant._cluster.supervision.readiness import NotReadyError, wait_until

    layout = Layout(data_dir.absolute())
    _, further = _find(layout, name)

    async def check_stopped() -> None:
        if (state := _state(layout, further)).phase is not Phase.STOPPED:
            raise NotReadyError(f"the agent of node {name} (process {state.pid}) has not ended")

    async def wait() -> int:
        await wait_until(check_stopped, STOP_SECONDS)
        return exit_codes.OK

    further.hold_file.touch()
    run_loop(wait())
    stop_pods(further, stop_containers)
    click.echo(f"node {name} is stopped: '{to_type('node', 'start', name, layout=layout)}' starts it", err=True)
    return exit_codes.OK


@node.command()
@click.argument("name")
@data_dir_option
def start(name: str, data_dir: Path) -> int:
    """Start a stopped node again, and wait until it is ready.

    \b
    Examples:
      sextant node start laptop-2
    """
    from sextant._cluster.supervision.waiting import wait_for_cluster

    layout = Layout(data_dir.absolute())
    settings, further = _find(layout, name)
    further.hold_file.unlink(missing_ok=True)
    if (code := wait_for_cluster(layout, settings, 0.0, lambda: None)) == exit_codes.OK:
        click.echo(f"node {name} is ready", err=True)
    return code


@node.command()
@click.argument("name")
@yes_option
@data_dir_option
def remove(name: str, data_dir: Path, yes: bool = False) -> int:
    """Remove a worker that has joined, running or dead: revoke its certificates and delete its Node.

    Run it on a control plane. Exits with 1 if an API server was not seen to refuse those certificates.

    \b
    Examples:
      kubectl drain worker-1 --ignore-daemonsets && sextant node remove worker-1
    """
    import asyncio

    from sextant._cluster.ha.node_removal import remove_worker

    if not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,50}[a-z0-9])?", name):  # a certificate has room for 52
        raise click.BadParameter(f"{name!r} is not a node's name: see 'sextant get nodes'", param_hint="NAME")
    layout = Layout(data_dir.absolute())
    settings = _running(layout)
    question = f"Remove the node {name}? It can return only by joining again."
    require_consent(question, yes=yes, subject=f"the node {name} may be removed")
    is_confirmed = asyncio.run(remove_worker(layout, settings, name, partial(click.echo, err=True)))
    click.echo(f'node "{name}" removed')
    click.echo("if that machine still exists, run 'sextant down' there: its pods run until then", err=True)
    return exit_codes.OK if is_confirmed else exit_codes.FAILURE


def _running(layout: Layout) -> ClusterSettings:
    if (settings := load_settings(layout)) is None or supervisor_pid(layout) is None:
        raise click.ClickException(f"no cluster runs in {layout.root}: start one with '{to_type('up', layout=layout)}'")
    return settings


def _find(layout: Layout, name: str) -> tuple[ClusterSettings, FurtherNode]:
    """Return the running cluster's settings and its further node of that name."""
    settings = _running(layout)
    nodes = {further.name: further for further in further_nodes(layout, settings)}
    if name in nodes:
        return settings, nodes[name]
    valid = f"valid values: {', '.join(nodes)}" if nodes else "'up --nodes' adds some"
    if name == settings.effective_node_name:
        raise click.ClickException(
            f"{name} is the first node, which holds the images and the network of the others, and stops only with the "
            f"cluster; name a further node ({valid})"
        )
    raise click.ClickException(f"this machine has no further node {name!r} ({valid})")


def _state(layout: Layout, further: FurtherNode) -> ProcessState:
    states = {state.name: state for state in load_states(layout.parts_file)}
    return states.get(further.process_name, ProcessState(further.process_name, Phase.STARTING))
