"""``sextant docker-host``: print the address of the cluster's Docker engine."""

from pathlib import Path

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cluster.layout import Layout
from sextant.foundation import exit_codes


@click.command("docker-host")
@data_dir_option
@click.option("--no-install", is_flag=True, help="Do not install missing programs, such as runc.")
def docker_host(data_dir: Path, no_install: bool) -> int:
    """Print the DOCKER_HOST of this machine's cluster, which is started if needed.

    \b
    Examples:
      DOCKER_HOST=$(sextant docker-host) && export DOCKER_HOST
    """
    from sextant._compose.link.starting import start_engine

    layout = Layout(data_dir)
    start_engine(layout, may_install=not no_install)
    click.echo(f"unix://{layout.docker_socket}")
    return exit_codes.OK
