"""``sextant snapshot``: save a cluster under a name, and return to it."""

import signal
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.conventions.no_cluster import require_data
from sextant._tools.cli.data_dir import data_dir_option


@click.group(cls=Group, aliases={"create": "save"})
def snapshot() -> None:
    """Save the objects and this machine's keys, configuration, provisioned volumes and images, and return to them.

    \b
    Examples:
      sextant snapshot save seeded
      sextant snapshot restore seeded
    """


@snapshot.command()
@click.argument("name")
@click.option(
    "--state-only",
    is_flag=True,
    help="Save only objects, keys and configuration, and freeze no pod. Required after 'up --ha'; also on a worker "
    "and after 'up --store', where no objects are saved.",
)
@data_dir_option
def save(name: str, state_only: bool, data_dir: Path) -> int:
    """Save the running or stopped cluster as NAME. Pods that use a provisioned volume are frozen while it is copied.

    \b
    Examples:
      sextant snapshot save seeded
    """
    from sextant._cluster.snapshots.catalog import directory_of
    from sextant._cluster.snapshots.saving import Contents, save_snapshot
    from sextant._cluster.supervision import backups, orphans

    layout = Layout(data_dir.absolute())
    directory_of(layout, name)
    require_data(layout)
    finish_interrupted(layout)
    backups.require_cluster(layout)
    if orphans.leftovers(layout):  # they write the store; a rootless node's PID namespace would hide them
        backups.require_stopped(layout)
    if state_only or not backups.done_as_root(layout, "snapshot", "save", name):
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # so that pods are thawed at once
        _progress(f"saving {name}")
        save_snapshot(layout, name, contents=Contents.STATE if state_only else Contents.ALL)
        click.echo(f"saved: {name}", err=True)
    return exit_codes.OK


@snapshot.command()
@click.argument("name")
@click.option("--no-wait", is_flag=True, help="Return before the cluster is ready again.")
@yes_option
@data_dir_option
def restore(name: str, no_wait: bool, data_dir: Path, yes: bool = False) -> int:
    """Return the running or stopped cluster to NAME. Later changes to what it holds, also to volumes, are lost.

    The ports and systems stay. Watches end, and pods restart if they differ or their volume is replaced.
    With --ha it restores the objects, on all control planes. For an archive of 'sextant backup', use 'sextant restore'.

    \b
    Examples:
      sextant snapshot restore seeded
    """
    from sextant._cluster.shutdown import stop_containers
    from sextant._cluster.snapshots.restoring import restore_snapshot
    from sextant._cluster.supervision.backups import done_as_root
    from sextant._cluster.supervision.orphans import stop_leftovers
    from sextant._shared.foundation.clock import SystemClock

    layout = Layout(data_dir.absolute())
    _require_snapshot(layout, name)
    question = f"Return to {name}, and lose the later changes to what it holds, such as volumes?"
    require_consent(question, yes=yes, subject=f"the changes since the snapshot {name} may be lost")
    stop_leftovers(layout)
    was_running = supervisor_pid(layout) is not None
    _progress(f"restoring {name}")
    since = SystemClock().now()
    if not done_as_root(layout, "snapshot", "restore", name, "--no-wait", "--yes"):
        restore_snapshot(layout, name, stop_containers)
        hint = "" if was_running else f"; start the cluster with '{to_type('up', layout=layout)}'"
        click.echo(f"restored: {name}{hint}", err=True)
    return _wait(layout, since) if was_running and not no_wait else exit_codes.OK


def _wait(layout: Layout, since: float) -> int:
    from sextant._cluster.snapshots.reports import wait_for_reports
    from sextant._cluster.supervision.waiting import wait_for_cluster

    settings = load_settings(layout) or ClusterSettings()
    code = wait_for_cluster(
        layout, settings, since, lambda: exit_codes.FAILURE if supervisor_pid(layout) is None else None
    )
    if code == exit_codes.OK:
        wait_for_reports(layout, settings)
        click.echo(f"the cluster is ready at {settings.server_url}", err=True)
    return code


@snapshot.command("list")
@data_dir_option
@output_option()
def list_snapshots(data_dir: Path, output: str = "text") -> int:
    """List the snapshots. SIZE also counts blocks that are shared with the cluster.

    \b
    Examples:
      sextant snapshot list
    """
    from sextant._cluster.snapshots.catalog import snapshot_names
    from sextant._tools.cli.tables import format_table

    layout = Layout(data_dir.absolute())
    items = [_described(layout, name) for name in snapshot_names(layout)]
    if output in DOCUMENT_FORMATS:
        print_document(output, {"items": items})
    elif items:
        click.echo(format_table(["NAME", "CREATED", "SIZE", "CONTENTS"], [_row(item) for item in items]))
    else:
        click.echo(f"there are no snapshots in {layout.root}", err=True)
    return exit_codes.OK


def _described(layout: Layout, name: str) -> dict[str, Any]:
    """Return a snapshot's entry in the list. Its time and contents are None if its manifest cannot be read."""
    from sextant._cluster.snapshots.catalog import read_manifest
    from sextant._shared.foundation.errors import SextantError
    from sextant._shared.foundation.files.trees import tree_usage

    item = {"name": name, "created": None, "sizeBytes": tree_usage(layout.snapshots / name)[0], "contents": None}
    try:
        manifest = read_manifest(layout.snapshots / name)
    except SextantError as error:
        click.echo(f"warning: {error}", err=True)
        return item
    created = f"{datetime.fromtimestamp(manifest.created, UTC):%Y-%m-%dT%H:%M:%SZ}"
    contents = ["state", *["volumes"] * manifest.has_volumes, *["images"] * manifest.has_images]
    return {**item, "created": created, "contents": contents}


def _row(item: dict[str, Any]) -> list[str]:
    contents = ",".join(item["contents"] or ["<unknown>"])
    return [item["name"], item["created"] or "<unknown>", f"{item['sizeBytes'] / 1e6:.1f} MB", contents]


@snapshot.command()
@click.argument("name")
@yes_option
@data_dir_option
def delete(name: str, data_dir: Path, yes: bool = False) -> int:
    """Delete the snapshot NAME.

    \b
    Examples:
      sextant snapshot delete seeded
    """
    from sextant._cluster.snapshots.catalog import delete_snapshot
    from sextant._cluster.supervision.backups import done_as_root

    layout = Layout(data_dir.absolute())
    _require_snapshot(layout, name)
    require_consent(f"Delete the snapshot {name}?", yes=yes, subject=f"the snapshot {name} may be deleted")
    if not done_as_root(layout, "snapshot", "delete", name, "--yes"):
        delete_snapshot(layout, name)
        click.echo(f"deleted: {name}", err=True)
    return exit_codes.OK


@snapshot.command()
@click.argument("name")
@click.argument("archive", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--unencrypted", is_flag=True, help="Do not encrypt, although backup.yaml has recipients.")
@click.option(
    "--step", is_flag=True, hidden=True, help="Internal: only write the plain archive, for a rootless caller."
)
@yes_option
@data_dir_option
def export(
    name: str, archive: str, data_dir: Path, *, unencrypted: bool = False, step: bool = False, yes: bool = False
) -> int:
    """Write the snapshot NAME to ARCHIVE: a file, a pipe or -. It then holds the cluster's keys and Secrets.

    It is encrypted if backup.yaml has recipients.

    \b
    Examples:
      sextant snapshot export seeded seeded.tar.gz
    """
    from sextant._cluster.capture import streams
    from sextant._cluster.offsite.locations import is_remote
    from sextant._cluster.offsite.streaming import StreamingSave
    from sextant._cluster.offsite.transfer import write_stream
    from sextant._cluster.snapshots.transfer import export_snapshot
    from sextant._cluster.supervision.backups import done_as_root
    from sextant._tools.cli import offsite_backups

    if is_remote(archive):
        raise click.BadParameter("export to a local file, and upload that", param_hint="ARCHIVE")
    layout = Layout(data_dir.absolute())
    target = streams.STDOUT if archive == "-" else Path(archive).absolute()
    _require_snapshot(layout, name)
    if step:
        export_snapshot(layout, name, target)
        return exit_codes.OK
    keys = offsite_backups.keys_for(layout, target, unencrypted=unencrypted)
    offsite_backups.require_consent_to_replace(target, yes=yes)

    def write(file: Path) -> None:
        if not done_as_root(layout, "snapshot", "export", "--step", name, str(file)):
            export_snapshot(layout, name, file)

    _progress(f"exporting {name}")
    streaming = StreamingSave(write, expected_bytes=lambda: 0)
    if keys:
        offsite_backups.write_encrypted(layout, streaming, target, keys)
    elif streams.is_stream(target):
        write_stream(layout, streaming, target)
    else:
        write(target)
    offsite_backups.report_written(archive, target, is_encrypted=bool(keys))
    return exit_codes.OK


@snapshot.command("import")
@click.argument("name")
@click.argument("archive", type=click.Path(dir_okay=False, exists=True, allow_dash=True))
@click.option(
    "-i",
    "--identity",
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    help="The file with the private key of an encrypted archive.",
)
@data_dir_option
def import_archive(name: str, archive: str | Path, data_dir: Path, identity: Path | None = None) -> int:
    """Add the exported snapshot or backup ARCHIVE as the snapshot NAME. It may be another cluster's.

    ARCHIVE is a file, a pipe, or - for standard input.

    \b
    Examples:
      sextant snapshot import seeded seeded.tar.gz && sextant snapshot restore seeded
    """
    from sextant._cluster.capture import streams
    from sextant._cluster.snapshots.catalog import directory_of
    from sextant._cluster.snapshots.transfer import import_snapshot
    from sextant._cluster.supervision.backups import done_as_root
    from sextant._tools.cli.offsite_backups import fetched

    layout = Layout(data_dir.absolute())
    directory_of(layout, name)
    layout.create()
    source = streams.STDIN if archive == "-" else Path(archive)
    with fetched(layout, source, identity) as file:
        if not done_as_root(layout, "snapshot", "import", name, str(file.absolute())):
            _progress(f"importing {name}")
            import_snapshot(layout, name, file)
            click.echo(f"imported: {name}", err=True)
    return exit_codes.OK


@snapshot.command(hidden=True)
@data_dir_option
def finish(data_dir: Path) -> int:
    """Internal: complete a restore that was killed."""
    finish_interrupted(Layout(data_dir.absolute()))
    return exit_codes.OK


def finish_interrupted(layout: Layout) -> None:
    """Complete a restore of a snapshot that was killed after its commit, or delete what one had prepared."""
    if not (layout.restore_journal.exists() or layout.restore_scratch.exists()):
        return
    from sextant._cluster.settings import require_restore_finished
    from sextant._cluster.shutdown import stop_containers
    from sextant._cluster.snapshots.restoring import finish_restore
    from sextant._cluster.supervision.backups import done_as_root

    if not layout.restore_scratch.exists():
        require_restore_finished(layout)
    elif not done_as_root(layout, "snapshot", "finish"):
        if layout.restore_journal.exists():
            click.echo("completing the restore of a snapshot", err=True)
        finish_restore(layout, stop_containers)


def _require_snapshot(layout: Layout, name: str) -> None:
    from sextant._cluster.snapshots.catalog import directory_of, existing

    directory_of(layout, name)
    require_data(layout)
    existing(layout, name)


def _progress(text: str) -> None:
    if sys.stderr.isatty():
        click.echo(f"{text} ...", err=True)
