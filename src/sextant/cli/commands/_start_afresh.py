"""``sextant start-afresh``: give up a store or a volume that is missing."""

from pathlib import Path

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cluster.layout import Layout
from sextant.foundation import exit_codes


@click.command("start-afresh")
@click.argument("path", type=click.Path(path_type=Path, readable=False))
@data_dir_option
def start_afresh(path: Path, data_dir: Path) -> int:
    """Go on with an empty directory in place of the missing store or volume PATH. No data is deleted.

    A relative PATH starts at the data directory.

    \b
    Examples:
      sextant start-afresh metrics
      sextant start-afresh node/volumes/pvc-5f0c
    """
    from sextant.cluster._afresh import give_up

    for directory in give_up(Layout(data_dir), data_dir / path):
        click.echo(f"{directory} starts empty", err=True)
    return exit_codes.OK
