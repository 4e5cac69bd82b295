"""``sextant explain`` and ``sextant whatif``: explain and simulate scheduling decisions."""

from pathlib import Path

import click

from sextant._tools.cli.conventions.formats import output_option
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options

config_option = click.option(
    "--scheduler-config",
    "config",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help=(
        "The KubeSchedulerConfiguration to use. [default: the default profile; 'explain pod' asks Sextant's running "
        "scheduler first]"
    ),
)


class ExplainGroup(Group):
    """The ``explain`` group, which refers users to ``kubectl explain`` if that is what they meant."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        kind, slash, name = args[0].partition("/")
        if kind in ("po", "pod", "pods"):
            args = ["pod", *([name] if slash else []), *args[1:]]
        if args[0] not in (*self.commands, "help") and not ctx.resilient_parsing:
            ctx.fail(
                f"this command explains decisions, as in 'sextant explain pod NAME'; for the fields of a resource, "
                f"run 'kubectl explain {args[0]}'"
            )
        return super().resolve_command(ctx, args)


@click.group(cls=ExplainGroup)
def explain() -> None:
    """Show how the scheduler filters and scores each node for a pod.

    To learn why a pod does not run, start with 'sextant why'. This shows why it got one node and not another.

    \b
    Examples:
      sextant explain pod web-7d4b9c-x2x5k
    """


@explain.command(cls=ResourceCommand)
@click.argument("name", metavar="POD")
@output_option("table", default="table")
@config_option
@connection_options
def pod(name: str, connection: Connection, output: str, config: Path | None) -> int:
    """Show each node's filter results and scores for a pending or running pod, as if it were scheduled now.

    \b
    Examples:
      sextant explain pod web-7d4b9c-x2x5k
      sextant explain pod web-7d4b9c-x2x5k -n shop -o json
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.scheduling_report import explain_pod

    return session.run(connection, lambda opened: explain_pod(opened, name.removeprefix("pod/"), output, config))


@click.group(cls=Group)
def whatif() -> None:
    """Show where the scheduler would place pods, with more nodes or new manifests. Nothing is changed.

    To rehearse a rollout or a drain, use 'sextant plan'.

    \b
    Examples:
      sextant whatif add-nodes 3
      sextant whatif apply app.yaml
    """


@whatif.command("add-nodes", cls=ResourceCommand)
@click.argument("count", type=click.IntRange(1, 10_000), metavar="N")
@click.option("--like", default="", metavar="NODE", help="The node to use as a template. [default: the first by name]")
@output_option()
@config_option
@connection_options
def add_nodes(count: int, connection: Connection, like: str, config: Path | None, output: str = "text") -> int:
    """Show which pending pods would be scheduled with N more nodes.

    \b
    Examples:
      sextant whatif add-nodes 3 --like node-1
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.scheduling_report import whatif_add_nodes

    return session.run(connection, lambda opened: whatif_add_nodes(opened, count, like, config, output))


@whatif.command("apply", cls=ResourceCommand)
@click.argument("paths", nargs=-1, metavar="[FILE]...")
@click.option("-f", "--filename", "files", multiple=True, metavar="FILE", help="Manifests; - is standard input.")
@output_option()
@config_option
@connection_options
def apply(
    paths: tuple[str, ...], connection: Connection, files: tuple[str, ...], config: Path | None, output: str = "text"
) -> int:
    """Show where the Pods and workloads in manifests would be scheduled.

    \b
    Examples:
      sextant whatif apply app.yaml
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.scheduling_report import whatif_apply

    if not paths and not files:
        raise click.UsageError("name a file, or - for standard input")
    return session.run(connection, lambda opened: whatif_apply(opened, (*paths, *files), config, output))
