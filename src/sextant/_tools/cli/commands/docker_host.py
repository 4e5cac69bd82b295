"""``sextant docker-host``: print the address of the cluster's Docker engine."""

import os
from pathlib import Path

import click

from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.output import show


@click.command("docker-host")
@data_dir_option
@click.option("--no-install", is_flag=True, help="Do not offer to install missing programs, such as runc.")
@yes_option
@click.option("--use-context", is_flag=True, help="Also make a Docker context named sextant for it, and select that.")
def docker_host(data_dir: Path, no_install: bool, use_context: bool = False, yes: bool = False) -> int:
    """Print the DOCKER_HOST of this machine's cluster, which is started if needed.

    \b
    Examples:
      sextant docker-host --use-context
      DOCKER_HOST=$(sextant docker-host) && export DOCKER_HOST
    """
    from sextant._tools.compose.link.starting import start_engine

    layout = Layout(data_dir)
    start_engine(layout, may_install=not no_install, yes=yes)
    host = f"unix://{layout.docker_socket}"
    if use_context:
        _select_context(host)
    click.echo(host)
    return exit_codes.OK


def _select_context(host: str) -> None:
    from sextant._tools.compose.link.docker_context import NAME, use_context

    former = use_context(host)
    way_back = "" if former == NAME else f"; 'docker context use {former}' goes back"
    show(f"Docker's clients now use the context {NAME}{way_back}", err=True)
    for variable, harmless in (("DOCKER_HOST", host), ("DOCKER_CONTEXT", NAME)):
        if os.environ.get(variable, "") not in ("", harmless):
            show(f"warning: {variable} overrides the context: unset it", err=True)
