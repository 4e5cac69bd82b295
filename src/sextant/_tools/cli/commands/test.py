"""``sextant test``: run a command against a private cluster, and control that cluster from inside."""

import atexit
import gc
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.commands import test_explore
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.durations import AGE
from sextant._tools.cli.kubernetes_version import kubernetes_version_option
from sextant._tools.cli.local_programs import local_exec_option, local_option, with_programs
from sextant._tools.cli.real_containers import (
    check_container_flags,
    containers_option,
    docker_option,
    host_path_option,
    image_option,
)

if TYPE_CHECKING:
    from sextant._tools.testkit.options import SessionOptions


class _CommandOrVerb(Group):
    """A group that leaves its arguments in ``ctx.args``, unless the first one names a subcommand."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args and args[0] in self.commands:
            return super().parse_args(ctx, args)
        return click.Command.parse_args(self, ctx, args)


@click.group(cls=_CommandOrVerb, invoke_without_command=True, subcommand_metavar="-- COMMAND [ARGS]...")
@click.option("--nodes", default="1", show_default=True, metavar="N|FILE", help="How many nodes, or a file of them.")
@click.option(
    "--pod-rules", type=click.Path(exists=True, dir_okay=False, path_type=Path), help="What pods do, by their image."
)
@click.option(
    "-f", "--filename", "files", multiple=True, metavar="PATH", help="Apply a file, folder or URL first; repeatable."
)
@click.option(
    "--report",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    help="Keep the objects, the events and the audit log here.",
)
@click.option("--envtest", is_flag=True, help="Start no cluster; give one to each envtest.Environment of a Go suite.")
@click.option(
    "--builtin-controllers",
    "controllers",
    default="*",
    metavar="NAME,...",
    help="Built-in controllers to run: '*' for all, '*,-NAME' for all but one.",
)
@local_option
@local_exec_option
@containers_option
@docker_option
@image_option
@host_path_option
@click.option(
    "--api-only",
    is_flag=True,
    help="Run only the API server, as envtest does. --builtin-controllers and --nodes add to it.",
)
@click.option("--system-pods", is_flag=True, help="Give kube-system simulated pods, named and labelled as in kind.")
@click.option(
    "--cert-manager", is_flag=True, help="Issue Certificates of self-signed and CA issuers, and inject caBundle."
)
@kubernetes_version_option
@click.option(
    "--ip-families", metavar="FAMILY,...", help="IPv4 (the default), IPv6, or both with the primary one first."
)
@test_explore.explore_options
@click.pass_context
def test(ctx: click.Context, /, nodes: str, pod_rules: Path | None, files: tuple[str, ...], **flags: Any) -> int:
    """Run a command with KUBECONFIG set to a private cluster, remove the cluster, and exit with the command's code.

    The API server, controllers, scheduler and node agents are real. Containers are simulated, except with
    --containers or --docker. It needs no root. The subcommands work inside the command.

    \b
    Examples:
      sextant test -- pytest
      sextant test --nodes 3 -f config/crd/bases --report report -- npm test
      sextant test --envtest --api-only -- go test ./...
      sextant test --local example.com/operator=bin/manager -- ./install-chart-and-test.sh
      sextant test --containers --image operator.tar -- go test ./test/e2e
      sextant test --docker -- mvn verify
      sextant test --explore -f config/crd/bases --controller bin/manager -- ./scenario.sh
    """
    if ctx.invoked_subcommand:
        return exit_codes.OK
    if not ctx.args:
        raise click.UsageError("name the command to run, as in 'sextant test -- pytest'")
    from sextant._cluster.serve import run_loop
    from sextant._tools.cli.testrun import CommandRun

    atexit.register(gc.freeze)  # the cluster is closed by then, and collecting its objects would only delay the exit
    check_container_flags(ctx)
    test_explore.check_flags(ctx)
    if flags["api_only"]:
        nodes, flags["controllers"] = _given(ctx, "nodes", "0"), _given(ctx, "controllers", "")
        if pod_rules and nodes == "0":
            raise click.UsageError("with --api-only, --pod-rules needs --nodes")
    read_options = partial(_session_options, nodes, pod_rules, files, flags)
    if flags["local"] or flags["local_exec"]:
        read_options = partial(with_programs, read_options, flags)
    if flags["explore"]:
        return test_explore.run(ctx, read_options)
    return run_loop(CommandRun(ctx.args, read_options(), flags["report"]).run(envtest=flags["envtest"]))


def _given(ctx: click.Context, name: str, otherwise: str) -> str:
    return otherwise if ctx.get_parameter_source(name) is ParameterSource.DEFAULT else str(ctx.params[name])


def _session_options(
    nodes: str, pod_rules: Path | None, files: tuple[str, ...], flags: dict[str, Any]
) -> SessionOptions:
    import asyncio

    from sextant._shared.kube.client.apply.manifests import fetch_manifests
    from sextant._tools.simulation.nodes import default_nodes, load_nodes
    from sextant._tools.simulation.outcomes import load_pod_rules
    from sextant._tools.testkit.options import SessionOptions

    is_count = re.fullmatch(r"[0-9]{1,18}", nodes)
    if not is_count and (not Path(nodes).exists() or Path(nodes).is_dir()):
        raise click.BadParameter(f"{nodes!r} is neither a number of nodes nor a file", param_hint="'--nodes'")
    return SessionOptions(
        nodes=default_nodes(int(nodes)) if is_count else load_nodes(Path(nodes)),
        pod_rules=load_pod_rules(pod_rules) if pod_rules else (),
        manifests=asyncio.run(fetch_manifests(files)) if files else (),
        controllers=_controller_names(flags["controllers"]),
        kubernetes_version=flags["kubernetes_version"] or "",
        api_only=flags["api_only"],
        ip_families=_ip_families(flags),
        system_pods=flags["system_pods"],
        cert_manager=flags["cert_manager"],
        containers=flags["containers"] or flags["docker"],
        docker=flags["docker"],
        images=flags["images"],
        host_paths=flags["host_paths"],
    )


def _ip_families(flags: dict[str, Any]) -> tuple[str, ...]:
    if flags["ip_families"] is None:
        return ()
    from sextant._shared.foundation.config import ConfigError
    from sextant._tools.simulation.ip_families import parse_families

    try:
        families = parse_families(flags["ip_families"])
    except ConfigError as error:
        raise click.BadParameter(str(error), param_hint="'--ip-families'") from error
    if flags["local"] and families[0] != "IPv4":
        raise click.UsageError("--local needs IPv4 as the first of --ip-families")
    return families


def _controller_names(selection: str) -> tuple[str, ...]:
    if not selection:
        return ()
    if selection == "*":
        return ("*",)
    from sextant._systems.kubernetes.controllers.program.flags import select_controllers

    return select_controllers(selection)


def _send(verb: str, argument: str | float, server: str) -> None:
    from sextant._tools.testkit.control_client import send

    send(verb, argument, server)


_server_option = click.option(
    "-s", "--server", default="", metavar="URL", help="Which API server, if one process has started several."
)


@test.command()
@click.argument("duration", type=AGE)
@_server_option
def advance(duration: float, server: str) -> None:
    """Move the cluster's clock forward, and run what becomes due.

    \b
    Examples:
      sextant test advance 3h
    """
    _send("advance", duration, server)


@test.command()
@click.option("--timeout", type=AGE, default="1m", show_default=True, help="Then fail, and name what is busy.")
@_server_option
def settle(timeout: float, server: str) -> None:
    """Wait until the built-in controllers, scheduler and nodes are idle.

    \b
    Examples:
      kubectl apply -f app.yaml && sextant test settle
    """
    _send("settle", timeout, server)


@test.command("lose-node")
@click.argument("name")
@_server_option
def lose_node(name: str, server: str) -> None:
    """Make a node stop reporting, as in a network partition.

    \b
    Examples:
      sextant test lose-node node-2 && sextant test advance 10m
    """
    _send("lose-node", name, server)


@test.command("restore-node")
@click.argument("name")
@_server_option
def restore_node(name: str, server: str) -> None:
    """Bring a lost node back.

    \b
    Examples:
      sextant test restore-node node-2
    """
    _send("restore-node", name, server)
