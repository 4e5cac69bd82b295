"""``sextant test --containers`` and ``--docker``: their flags, and those that they refuse."""

import os
from pathlib import Path

import click
from click.core import ParameterSource

from sextant._tools.cli.linux_only import require_linux

_APPLICABLE = frozenset(
    {"containers", "docker", "images", "host_paths", "nodes", "files", "report", "kubernetes_version", "system_pods"}
)


def _archives(_ctx: click.Context, _param: click.Parameter, paths: tuple[Path, ...]) -> tuple[Path, ...]:
    for path in paths:
        if not path.is_file():
            raise click.BadParameter(
                f"{path} is not a regular file; inside the command, 'sextant image load -' reads a pipe"
            )
    return tuple(path.resolve() for path in paths)


def _absolute(_ctx: click.Context, _param: click.Parameter, paths: tuple[str, ...]) -> tuple[Path, ...]:
    """Keep links, since manifests name the paths as the user does."""
    return tuple(Path(os.path.normpath(Path(path).absolute())) for path in paths)


containers_option = click.option("--containers", is_flag=True, help="Run real containers, as kind does. Needs Linux.")
docker_option = click.option(
    "--docker", is_flag=True, help="As --containers, and set DOCKER_HOST to the cluster's engine, for Testcontainers."
)
image_option = click.option(
    "--image",
    "images",
    multiple=True,
    metavar="ARCHIVE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    callback=_archives,
    help="With --containers or --docker, load this OCI or docker-save archive first; repeatable.",
)
host_path_option = click.option(
    "--host-path",
    "host_paths",
    multiple=True,
    metavar="PATH",
    type=click.Path(exists=True),
    callback=_absolute,
    help="With --containers or --docker, let pods' hostPath volumes reach this path of the machine; repeatable.",
)


def check_container_flags(ctx: click.Context) -> None:
    """Refuse flags that would have no effect."""
    if not (ctx.params["containers"] or ctx.params["docker"]):
        if ctx.params["images"]:
            raise click.UsageError("--image needs --containers")
        if ctx.params["host_paths"]:
            raise click.UsageError("--host-path needs --containers")
        return
    mode = "--docker" if ctx.params["docker"] else "--containers"
    require_linux(mode)
    from sextant._cluster.nodes.members import MAX_NODES

    for option in ctx.command.params:
        is_given = ctx.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE
        if is_given and option.name not in _APPLICABLE:
            raise click.UsageError(f"{option.opts[-1]} does not work with {mode}")
    if ctx.params["nodes"] not in map(str, range(1, MAX_NODES + 1)):
        raise click.UsageError(f"with {mode}, --nodes takes a number from 1 to {MAX_NODES}")
