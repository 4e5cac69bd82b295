"""``sextant start-afresh``: give up a store, volume, key or disk that is missing."""

from pathlib import Path

import click

from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.data_dir import data_dir_option


@click.command("start-afresh")
@click.argument("path", type=click.Path(path_type=Path, readable=False))
@data_dir_option
def start_afresh(path: Path, data_dir: Path) -> int:
    """Go on without the missing store, volume, key or disk at PATH. No data is deleted.

    A store or volume starts empty, and a key is made anew. Backups stop expecting a disk or earlier archives there.
    A relative PATH starts at the data directory.

    \b
    Examples:
      sextant start-afresh metrics
      sextant start-afresh node/volumes/pvc-5f0c
      sextant start-afresh pki/ca.key
    """
    from sextant._cluster.afresh import accept_loss

    for outcome in accept_loss(Layout(data_dir), data_dir / path):
        click.echo(outcome, err=True)
    return exit_codes.OK
