"""The option ``--data-dir``."""

from pathlib import Path

import click

from sextant._cluster.layout import default_data_dir, require_owner

_IS_LINK = "sextant.data_dir_is_link"


def was_named_by_link() -> bool:
    """Whether the running command got its data directory through a symbolic link to it."""
    context = click.get_current_context(silent=True)
    return bool(context and context.meta.get(_IS_LINK))


def _owned(ctx: click.Context, param: click.Parameter, value: Path) -> Path:
    del param
    for path in (value, *value.parents):
        if path.is_symlink() and not path.exists():
            raise click.ClickException(
                f"the data directory is missing: {path} is a link to {path.readlink()}, whose disk is probably not "
                "mounted: mount the disk, or make that directory to start a new cluster"
            )
    ctx.meta[_IS_LINK] = value.is_symlink()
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
