"""The verbs of the link. Upstream counterpart: docker/cli's ``cli/command/container`` and ``volume``."""

from typing import Any

import click

from sextant import __version__
from sextant._cluster.layout import Layout
from sextant._tools.cli.compose.parsing import ComposeGroup, Verb
from sextant._tools.cli.compose.syntax import compose, default_settings
from sextant._tools.cli.output import show
from sextant._tools.compose import link
from sextant._tools.compose.errors import NotBuiltInError, UnknownFieldError

_ARGUMENTS = "sextant.link_arguments"
_INSTEAD = {"images": "image", "rmi": "image", "build": "image build"}
_INSTEAD |= {verb: f"compose {verb}" for verb in ("kill", "port", "pull", "run")}


class _Group(ComposeGroup):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.parent is None and ctx.obj is not None:  # the process's own arguments, for Docker's client
            ctx.meta[_ARGUMENTS] = ctx.obj
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if (verb := args[0]) not in self.commands:
            instead = "image" if self.name == "image" else _INSTEAD.get(verb)
            hint = f"see 'sextant {instead} --help'" if instead else "--help lists what it has"
            raise NotBuiltInError(f"this docker is a link to Sextant, which lacks '{ctx.command_path} {verb}': {hint}")
        return super().resolve_command(ctx, args)

    def invoke_verb(self, ctx: click.Context) -> Any:
        """Run a verb, or else Docker's client, if the process is the link."""
        try:
            return super().invoke_verb(ctx)
        except (NotBuiltInError, click.NoSuchOption) as error:
            if (arguments := ctx.meta.get(_ARGUMENTS)) is None:
                raise
            from sextant._tools.compose.link.real_client import find_client, run_client

            reason = f"unknown flag: {error.option_name}" if isinstance(error, click.NoSuchOption) else str(error)
            program = find_client(arguments, reason)
            is_for_a_flag = isinstance(error, click.NoSuchOption | UnknownFieldError)
            if is_for_a_flag and ctx.invoked_subcommand in ("ps", "ls", "prune"):
                show("note: with these flags, projects that run as Kubernetes workloads are left out", err=True)
            run_client(program, arguments, Layout(default_settings().data_dir))


_PS = Verb("ps", "List the containers of all projects and of the engine.", lambda: link.containers.PS)
_CONTAINER_VERBS = (
    _PS,
    Verb("exec", "Run a command in a running container.", lambda: link.streams.EXEC),
    Verb("logs", "Print the output of a container.", lambda: link.streams.LOGS),
    Verb("start", "Start stopped containers.", lambda: link.containers.START),
    Verb("stop", "Stop containers.", lambda: link.containers.STOP),
    Verb("restart", "Restart containers.", lambda: link.containers.RESTART),
    Verb("rm", "Remove stopped containers.", lambda: link.containers.RM),
    Verb("cp", "Copy files to or from CONTAINER:PATH.", lambda: link.streams.CP),
)
_VOLUME_VERBS = (
    Verb("ls", "List volumes.", lambda: link.volumes.LS),
    Verb("rm", "Remove volumes that no container uses.", lambda: link.volumes.RM),
    Verb("prune", "Remove the anonymous volumes that no container uses.", lambda: link.volumes.PRUNE),
)
_IMAGE_PRUNE = Verb("prune", "Remove the untagged images that no container uses.", lambda: link.system.PRUNE_IMAGES)
_ABOUT = [
    Verb(name, "Show Sextant's version, and whether its cluster runs.", lambda: link.system.DESCRIBE)
    for name in ("version", "info")
]
_IMAGES = _Group("image", [_IMAGE_PRUNE], help="Remove unused images.")
_CONTAINERS = _Group("container", _CONTAINER_VERBS, help="The same verbs, and ls for ps.")
_CONTAINERS.add_command(_PS, "ls")
_VOLUMES = _Group("volume", _VOLUME_VERBS, help="List and remove volumes.")


@click.group(cls=_Group, commands=[compose, *_CONTAINER_VERBS, _CONTAINERS, _VOLUMES, _IMAGES, *_ABOUT])
@click.version_option(__version__, "-v", "--version", message="Sextant version %(version)s, linked as docker")
@click.pass_context
def docker(context: click.Context) -> None:
    """Docker's commands for the local cluster. This docker is a link to Sextant.

    Other commands, such as run and build, go to Docker's own client, which does not see Kubernetes workloads.
    """
    context.obj = default_settings()
