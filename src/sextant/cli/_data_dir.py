"""The option ``--data-dir``."""

from pathlib import Path

import click

from sextant.cluster.layout import default_data_dir, require_owner


def _owned(ctx: click.Context, param: click.Parameter, value: Path) -> Path:
    del ctx, param
    if value.is_symlink() and not value.exists():
        raise click.ClickException(
            f"the data directory {value} is a link to {value.readlink()}, whose disk is probably not mounted: "
            "mount the disk, or make that directory to start a new cluster"
        )
    require_owner(value)
    return value.resolve()  # runc refuses a root behind a link, and processes are found by this one spelling


data_dir_option = click.option(
    "--data-dir",
    callback=_owned,
    type=click.Path(path_type=Path, file_okay=False),
    default=default_data_dir,
    help="Where the cluster keeps its state.  [default: $SEXTANT_DATA_DIR, else /var/lib/sextant for root, "
    "else sextant in $XDG_STATE_HOME or ~/.local/state]",
)
