"""``sextant backup``, ``restore`` and ``forget``: archive, restore or delete a cluster's state."""

import sys
from pathlib import Path

import click

from sextant.cluster.layout import Layout, data_dir_option
from sextant.cluster.settings import supervisor_pid
from sextant.foundation import exit_codes


@click.command()
@click.argument("archive", type=click.Path(path_type=Path, dir_okay=False))
@data_dir_option
def backup(archive: Path, data_dir: Path) -> int:
    """Back up the cluster's objects, keys and persistent volume data to ARCHIVE.

    \b
    Examples:
      sextant backup monday.tar.gz                   while it runs
      sextant down && sextant backup monday.tar.gz   with its metrics, and with volumes at rest
    """
    from sextant.cluster.supervision import backups

    layout, target = Layout(data_dir.absolute()), archive.absolute()
    if supervisor_pid(layout) is None:
        backups.require_stopped(layout)
    if not backups.done_as_root(layout, "backup", str(target)):
        backups.save(layout, target)
        click.echo(f"written: {archive}, {target.stat().st_size / 1e6:.1f} MB", err=True)
    return exit_codes.OK


@click.command()
@click.argument("archive", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@data_dir_option
def restore(archive: Path, data_dir: Path) -> int:
    """Restore a backup into a data directory that has no cluster. It is not started.

    \b
    Examples:
      sextant restore monday.tar.gz && sextant up --detach
      sextant restore monday.tar.gz --data-dir ./c
    """
    from sextant.cluster.supervision import backups

    layout = Layout(data_dir.absolute())
    backups.require_stopped(layout)
    if not backups.done_as_root(layout, "restore", str(archive.absolute())):
        backups.restore(layout, archive)
        click.echo(f"restored to {layout.root}", err=True)
    return exit_codes.OK


@click.command()
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@data_dir_option
def forget(yes: bool, data_dir: Path) -> int:
    """Delete the stopped cluster with all its objects, images and volumes.

    \b
    Examples:
      sextant down && sextant forget
    """
    from sextant.cluster.supervision import backups

    layout = Layout(data_dir.absolute())
    if not backups.is_data_directory(layout):
        click.echo(f"there is no cluster in {layout.root}", err=True)
        return exit_codes.OK
    backups.require_stopped(layout)
    if not yes:
        if not sys.stdin.isatty():
            raise click.UsageError("nobody can be asked whether all of it may be deleted: say --yes")
        click.confirm(f"Delete the cluster in {layout.root} with everything in it?", abort=True)
    if not backups.done_as_root(layout, "forget", "--yes"):
        backups.forget(layout)
        click.echo(f"the cluster in {layout.root} is forgotten", err=True)
    return exit_codes.OK
