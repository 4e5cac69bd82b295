"""``sextant backup``, ``restore`` and ``forget``: archive, restore or delete a cluster's state."""

from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.conventions.no_cluster import require_data
from sextant._tools.cli.data_dir import data_dir_option, was_named_by_link

if TYPE_CHECKING:
    from sextant._cluster.offsite.locations import S3Location
    from sextant._cluster.offsite.transfer import Save

_NEW_FILE = click.Path(path_type=Path, dir_okay=False)
_FILE = click.Path(path_type=Path, dir_okay=False, exists=True)
_GUESSED_SUBCOMMANDS = ("list", "ls", "status", "restore", "verify", "delete", "rm", "help")


@click.command()
@click.argument("archive")
@click.option(
    "-r",
    "--recipient",
    "recipients",
    multiple=True,
    metavar="KEY",
    help="Encrypt for this age or SSH public key; repeatable.  [default: the recipients in backup.yaml]",
)
@click.option(
    "--unencrypted", is_flag=True, help="Do not encrypt, although backup.yaml has recipients or it goes to S3."
)
@click.option(
    "--keep", type=click.IntRange(min=1), help="In an S3 folder, keep only this many of this data directory's backups."
)
@click.option("--verify", is_flag=True, help="Write nothing: read all of ARCHIVE, and check its files, store and keys.")
@click.option("-i", "--identity", type=_FILE, help="With --verify, the file with an encrypted backup's private key.")
@click.option("--read-back", is_flag=True, hidden=True)
@click.option(
    "--step", is_flag=True, hidden=True, help="Internal: only write the plain archive, for a rootless caller."
)
@yes_option
@data_dir_option
def backup(
    archive: str | Path,
    data_dir: Path,
    recipients: tuple[str, ...] = (),
    keep: int | None = None,
    *,
    verify: bool = False,
    identity: Path | None = None,
    read_back: bool = False,
    step: bool = False,
    unencrypted: bool = False,
    yes: bool = False,
) -> int:
    """Back up the cluster's objects, keys and persistent volume data to ARCHIVE.

    ARCHIVE is a file, a pipe, - for standard output, or an s3:// URL. It has only the volumes that Sextant provisioned
    on this machine. On a worker, or after 'up --store', it does not have the objects.
    The exit code is 4 if the archive is sound but lacks something, such as a volume. Each such thing is named.

    \b
    Examples:
      sextant backup monday.tar.gz                   while it runs; pods with volumes pause briefly
      sextant backup --verify monday.tar.gz
      sextant down && sextant backup monday.tar.gz   with its metrics, and with volumes at rest
      sextant backup - | zstd >monday.tar.zst
      sextant backup s3://backups/edge1 --keep 7 --recipient age1...
    """
    from sextant._cluster.offsite.locations import s3_location
    from sextant._cluster.offsite.streaming import StreamingSave
    from sextant._cluster.supervision import backups
    from sextant._tools.cli import offsite_backups

    layout, location = Layout(data_dir.absolute()), s3_location(str(archive))
    if step:
        return exit_codes.INCOMPLETE if backups.save(layout, Path(archive), read_back=read_back) else exit_codes.OK
    if verify and (recipients or keep or unencrypted):
        raise click.UsageError("--verify writes nothing, so it takes neither --recipient, --unencrypted nor --keep")
    if verify:
        return _verify(layout, location or _as_path(_FILE, archive), identity)
    if identity:
        raise click.UsageError("--identity needs --verify: a backup is encrypted with --recipient")
    if recipients and unencrypted:
        raise click.UsageError("--recipient and --unencrypted exclude each other")
    if keep and not (location and location.is_folder):
        raise click.UsageError("--keep needs a folder in a bucket, such as s3://BUCKET/PREFIX")
    require_data(layout)
    _check_name(str(archive))
    if supervisor_pid(layout) is None:
        backups.require_stopped(layout)
    target = location or _as_path(_NEW_FILE, archive).absolute()
    keys = offsite_backups.keys_for(layout, target, recipients, unencrypted=unencrypted)
    saving = _Saving(layout)
    streaming = StreamingSave(saving.save, partial(_expected_bytes, layout))
    if isinstance(target, Path):
        offsite_backups.require_consent_to_replace(target, yes=yes)
        _write_locally(saving, streaming, target, keys, read_back=read_back)
        offsite_backups.report_written(str(archive), target, is_encrypted=bool(keys))
    else:
        offsite_backups.back_up_to_bucket(layout, streaming, target, keys, keep, yes=yes)
    return exit_codes.OK if saving.is_complete else exit_codes.INCOMPLETE


@dataclass(slots=True)
class _Saving:
    """Writes the plain archive, without root in the node's user namespace, and notes whether it lacks anything."""

    layout: Layout
    is_complete: bool = False

    def save(self, target: Path, *, read_back: bool = False) -> None:
        from sextant._cluster.supervision import backups

        flags = ["--step", *["--read-back"] * read_back]
        try:
            if backups.done_as_root(self.layout, "backup", str(target), *flags):
                self.is_complete = True
            else:
                self.is_complete = not backups.save(self.layout, target, read_back=read_back)
        except backups.IncompleteError:
            self.is_complete = False


def _write_locally(saving: _Saving, streaming: Save, target: Path, keys: list[Any], *, read_back: bool) -> None:
    from sextant._cluster.capture import last_backup, streams
    from sextant._cluster.offsite import transfer
    from sextant._cluster.supervision import backups
    from sextant._tools.cli import offsite_backups

    layout, is_stream = saving.layout, streams.is_stream(target)
    if is_stream and read_back:
        raise click.UsageError("--read-back needs a regular file")
    if keys:
        offsite_backups.back_up_encrypted(layout, streaming, target, keys)
    elif is_stream:
        backups.require_cluster(layout)
        transfer.write_stream(layout, streaming, target)
    else:
        saving.save(target, read_back=read_back)
    if is_stream and target.is_file():  # the shell has redirected the output
        last_backup.note_files(layout, target.resolve().parent, [target.resolve().name])


def _check_name(archive: str) -> None:
    """Keep a guessed subcommand from leaving the cluster's keys in the current folder."""
    if archive in _GUESSED_SUBCOMMANDS:
        raise click.UsageError(
            f"backup has no subcommands, so '{archive}' names a new archive with the cluster's keys; "
            f"write ./{archive} if you mean that file"
        )


def _expected_bytes(layout: Layout) -> int:
    from sextant._cluster.capture.disks import volume_places
    from sextant._cluster.supervision.backups import kept_paths
    from sextant._shared.foundation.files.trees import tree_usage

    places = {*map(layout.root.joinpath, kept_paths(layout)), *filter(Path.is_symlink, volume_places(layout))}
    return sum(tree_usage(place.resolve())[0] for place in places)


def _verify(layout: Layout, source: S3Location | Path, identity: Path | None) -> int:
    import tempfile

    from sextant._cluster.capture.consistency import warn_of_inconsistent, warn_of_omitted
    from sextant._cluster.capture.errors import BackupError
    from sextant._cluster.capture.reading import verify
    from sextant._tools.cli import offsite_backups

    with (
        tempfile.TemporaryDirectory(prefix="sextant-verify-") as scratch,
        offsite_backups.opened(layout, source, identity, Path(scratch)) as file,
    ):
        scan = verify(file, source if isinstance(source, Path) else Path(source.name))
    if scan.index is None:
        click.echo("warning: it has no checksums, so changed or missing files may go unnoticed", err=True)
    else:
        warn_of_inconsistent(scan.index.inconsistent)
    warn_of_omitted(scan.omitted)
    if scan.lacking:
        raise BackupError(f"{source} cannot bring the cluster back: it lacks {'; '.join(scan.lacking)}")
    objects = "a store that opens" if scan.has_objects else "no objects"
    volumes = "1 volume" if len(scan.volumes) == 1 else f"{len(scan.volumes)} volumes"
    click.echo(f"{'verified' if scan.index else 'readable'}: {source}, with {objects} and {volumes}", err=True)
    return exit_codes.INCOMPLETE if scan.omitted else exit_codes.OK


def _as_path(kind: click.Path, archive: str | Path) -> Path:
    from sextant._cluster.capture import streams

    if archive == "-":
        return streams.STDIN if kind.exists else streams.STDOUT
    if streams.is_stream(Path(archive)):
        return Path(archive)
    return Path(str(kind.convert(archive, None, click.get_current_context(silent=True))))


@click.command()
@click.argument("archive")
@click.option("-i", "--identity", type=_FILE, help="The file with the private key of an encrypted backup.")
@data_dir_option
def restore(archive: str | Path, data_dir: Path, identity: Path | None = None) -> int:
    """Restore a backup into a data directory that has no cluster. It is not started.

    ARCHIVE is a file, a pipe, - for standard input, or an s3:// URL. Of a folder in S3, the newest backup is taken.
    To return an existing cluster to an earlier state, use 'sextant snapshot restore'.

    \b
    Examples:
      sextant restore monday.tar.gz && sextant up --detach
      sextant restore monday.tar.gz --data-dir ./c
      sextant restore s3://backups/edge1 --identity key.txt
    """
    from sextant._cluster.offsite.locations import s3_location
    from sextant._cluster.supervision import backups
    from sextant._tools.cli import offsite_backups

    layout, source = Layout(data_dir.absolute()), s3_location(str(archive)) or _as_path(_FILE, archive)
    backups.require_stopped(layout)
    backups.require_vacant(layout)  # before a long download
    with offsite_backups.fetched(layout, source, identity) as file:
        if not backups.done_as_root(layout, "restore", str(file.absolute())):
            backups.restore(layout, file)
            click.echo(f"restored to {layout.root}", err=True)
    return exit_codes.OK


@click.command()
@yes_option
@data_dir_option
def forget(yes: bool, data_dir: Path) -> int:
    """Delete the stopped cluster with its objects, images, volumes and snapshots.

    Objects in an outside etcd stay, and so do the targets of symbolic links.

    \b
    Examples:
      sextant down && sextant forget
    """
    from sextant._cluster.supervision import backups

    layout = Layout(data_dir.absolute())
    if not backups.is_data_directory(layout):
        click.echo(f"there is no cluster in {layout.root}", err=True)
        return exit_codes.OK
    backups.require_stopped(layout)
    question = f"Delete the cluster in {layout.root} with everything in it?"
    require_consent(question, yes=yes, subject="all of it may be deleted")
    if not backups.done_as_root(layout, "forget", "--yes"):
        backups.forget(layout)
        click.echo(f"the cluster in {layout.root} is forgotten", err=True)
    if was_named_by_link():  # a link that leads nowhere is taken for an absent disk
        layout.root.mkdir(mode=0o700, exist_ok=True)
    return exit_codes.OK
