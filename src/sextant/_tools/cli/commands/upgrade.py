"""``sextant upgrade``: restart a cluster's systems on the installed code."""

from pathlib import Path

import click

from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import require_cluster_directory
from sextant._cluster.settings import load_settings, require_restore_finished
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.files.atomic import LockFile
from sextant._tools.cli.conventions.no_cluster import no_cluster
from sextant._tools.cli.data_dir import data_dir_option


@click.command()
@data_dir_option
@click.option("--rollback", is_flag=True, help="Go back to the version before the last upgrade.")
@click.option(
    "--force",
    is_flag=True,
    help="Go on although this version runs already, the snapshot or standby DNS fails, etcd would lose its quorum, "
    "the mesh would not start, or the container seems to end with the supervisor.",
)
def upgrade(data_dir: Path, rollback: bool, force: bool) -> int:
    """Restart this machine's systems on the installed version, after a snapshot without volumes. Pods keep running.

    Install the new package first. With several machines, upgrade one at a time, control planes first.
    If the new version does not become ready, the cluster goes back by itself. A stopped cluster is not started.
    A running cluster upgrades from the previous release only, and goes back only to it.

    \b
    Examples:
      sextant upgrade
      sextant upgrade --rollback
    """
    from sextant._cluster.allowed_users import allow_users
    from sextant._cluster.upgrade.procedure import prepare_rollback, upgrade_machine

    layout = Layout(data_dir.absolute())
    if (settings := load_settings(layout)) is None:
        raise click.ClickException(no_cluster(layout))
    require_cluster_directory(layout, settings)
    require_restore_finished(layout)
    with LockFile(layout.run / "upgrade.lock"):
        if not rollback:
            allow_users(layout)
            return upgrade_machine(layout, settings, force=force)
        prepare_rollback(layout, settings, force=force)
    return exit_codes.OK
