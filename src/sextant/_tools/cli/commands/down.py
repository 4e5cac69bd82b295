"""``sextant down``: stop everything ``up`` started, containers too."""

from pathlib import Path

import click

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._cluster.shutdown import stop_cluster
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.data_dir import data_dir_option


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
    stop_cluster(layout, settings)
    click.echo("the cluster is stopped", err=True)
    return exit_codes.OK
