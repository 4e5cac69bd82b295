"""What backups and exported snapshots do for buckets, pipes and encrypted archives, as set in ``backup.yaml``."""

import signal
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from io import BufferedReader
from pathlib import Path
from typing import Any

import click

from sextant._cluster import outbound
from sextant._cluster.capture import last_backup, streams
from sextant._cluster.layout import Layout
from sextant._cluster.offsite import encryption, transfer
from sextant._cluster.offsite.bucket import ObjectExistsError, S3Client
from sextant._cluster.offsite.locations import (
    ENCRYPTED_SUFFIX,
    NumberedName,
    S3Location,
    S3Settings,
    leave_series,
    leave_shared_series,
    note_archive,
    own_series,
)
from sextant._cluster.offsite.retention import expired, note_consistency, offer_of_adoption
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.supervision.backup_schedule import FILE_NAME, Schedule, read_schedule
from sextant._cluster.supervision.backups import BackupError, require_cluster
from sextant._cluster.supervision.read_back import replacing_compared
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.consent import require_consent
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.links import followed


def keys_for(layout: Layout, target: S3Location | Path, given: Sequence[str] = (), *, unencrypted: bool) -> list[Any]:
    """Return the public keys for an archive: the ``given`` ones, or else those of ``backup.yaml``.

    Raises:
        BackupError: there are none, and it is named ``*.age`` or would go to a bucket without the user's choice.

    """
    recipients = given if given or unencrypted else (read_schedule(layout) or Schedule()).recipients
    if not recipients and target.name.lower().endswith(ENCRYPTED_SUFFIX):
        raise BackupError(
            f"{target.name} needs a public key: list recipients in {FILE_NAME}, or give backup --recipient"
        )
    if isinstance(target, S3Location) and not (recipients or unencrypted or _schedule_for(layout, target).unencrypted):
        raise BackupError(
            f"{target} would get the cluster's keys unencrypted: "
            f"give --recipient, list recipients in {FILE_NAME}, or add --unencrypted"
        )
    return encryption.parse_recipients(recipients) if recipients else []


def require_consent_to_replace(target: Path, *, yes: bool) -> None:
    """Ask before an archive takes the place of a file that is not empty."""
    if not streams.is_stream(target) and presence.is_file(target) and target.stat().st_size:
        _require_consent_to_replace(target, yes=yes)


def _require_consent_to_replace(target: S3Location | Path, *, yes: bool) -> None:
    require_consent(f"{target} exists. Replace it?", yes=yes, subject=f"the existing {target} may be replaced")


def back_up_to_bucket(
    layout: Layout, save: transfer.Save, target: S3Location, keys: list[Any], keep: int | None, *, yes: bool
) -> None:
    """Upload a backup. In a folder it gets the next numbered name, and then all but ``keep`` of those are deleted."""
    require_cluster(layout)
    folder = target
    schedule = _schedule_for(layout, target)
    with _connected(layout, schedule) as client, _interruptible():
        earlier = transfer.own_archives(layout, client, target) if target.is_folder else []
        may_replace = not target.is_folder and (yes or client.has(target))
        if may_replace:
            _require_consent_to_replace(target, yes=yes)
        if target.is_folder:
            if not earlier:
                _warn_of_vanished(layout, client, folder)
            now = SystemClock().now()
            if warning := leave_shared_series(layout, (name for name, _ in earlier), now):
                click.echo(f"warning: {warning}", err=True)
                earlier = []
            name = NumberedName(own_series(layout), earlier[-1][0].number + 1 if earlier else 1, now)
            note_archive(layout, name)
            target = target.joined(name.text(is_encrypted=bool(keys)))
        try:
            size = transfer.upload(layout, save, client, target, keys, may_replace=may_replace)
        except ObjectExistsError as error:
            if folder.is_folder:
                click.echo(f"warning: {leave_series(layout)}", err=True)
            raise BackupError(f"{error}: back up again") from error
        if folder.is_folder:
            note_consistency(layout, name)
            last_backup.note_upload(layout, str(folder), target.name)
        click.echo(f"uploaded: {target}, {size / 1e6:.1f} MB", err=True)
        if keep and folder.is_folder:
            _delete_expired(layout, client, folder, schedule.adopt, keep)


def _warn_of_vanished(layout: Layout, client: S3Client, folder: S3Location) -> None:
    """Only warn: unlike an archive in a bare mount point, the new one does get off the machine."""
    written = set(last_backup.written_to(layout, str(folder)))
    if written and written.isdisjoint(item.location.name for item in client.stored(folder)):
        click.echo(f"warning: all archives that were written to {folder} have vanished", err=True)


def _delete_expired(layout: Layout, client: S3Client, folder: S3Location, adopted: Sequence[str], keep: int) -> None:
    stored = (item.location for item in client.stored(folder))
    archives = {location: name for location in stored if (name := NumberedName.parse(location.name))}
    series = own_series(layout)
    numbers = [name.number for name in archives.values() if name.series == series]
    if len(set(numbers)) < len(numbers):  # a clone has backed up at the same time
        click.echo(f"warning: {leave_series(layout)}", err=True)
        return
    for location in expired(layout, archives, adopted, keep):
        client.delete(location)
    if offer := offer_of_adoption(archives.values(), series, adopted):
        click.echo(f"warning: {offer}", err=True)


def back_up_encrypted(layout: Layout, save: transfer.Save, target: Path, keys: list[Any]) -> None:
    require_cluster(layout)
    is_file = not streams.is_stream(target)
    written = followed(target) if is_file else target
    if is_file:
        last_backup.require_same_disk(layout, written.parent)
    write_encrypted(layout, save, target, keys)
    if is_file:
        last_backup.note_files(layout, written.parent, [written.name])


def write_encrypted(layout: Layout, save: transfer.Save, target: Path, keys: list[Any]) -> None:
    opening = streams.writer if streams.is_stream(target) else replacing_compared
    with _interruptible(), opening(target) as file:
        transfer.write_encrypted(layout, save, target.name, file, keys)


def report_written(name: str, target: Path, *, is_encrypted: bool) -> None:
    what = str(target) if streams.is_stream(target) else f"{name}, {target.stat().st_size / 1e6:.1f} MB"
    click.echo(f"written: {what}{', encrypted' if is_encrypted else ''}", err=True)


@contextmanager
def opened(layout: Layout, source: S3Location | Path, identity: Path | None, scratch: Path) -> Iterator[BufferedReader]:
    """Open a backup to be read once, unencrypted. An unencrypted stream needs no room in ``scratch``."""
    if isinstance(source, Path) and streams.is_stream(source) and identity is None:
        with streams.reader(source) as stream:
            if encryption.begins_encrypted(stream):
                _require_key(source, identity)
            yield stream
    else:
        with fetched(layout, source, identity, scratch=scratch) as archive, archive.open("rb") as file:
            yield file


@contextmanager
def fetched(
    layout: Layout, source: S3Location | Path, identity: Path | None, *, scratch: Path | None = None
) -> Iterator[Path]:
    """Yield a backup as an unencrypted local file, which lasts until exit: in ``scratch``, or the data directory."""
    identities = encryption.read_identities(identity) if identity else []
    is_stream = isinstance(source, Path) and streams.is_stream(source)
    if isinstance(source, Path) and not is_stream and not (source.is_file() and encryption.is_encrypted(source)):
        _warn_of_needless_key(source, identity)
        yield source
        return
    place = nullcontext(scratch) if scratch else transfer.staging(layout.create())
    with place as directory, _interruptible():
        if isinstance(source, Path):
            archive = transfer.spool(source, directory) if is_stream else source
        else:
            with _connected(layout, _schedule_for(layout, source)) as client:
                source = transfer.newest(client, source) if source.is_folder else source
                if source.name.endswith(ENCRYPTED_SUFFIX):  # before a long download
                    _require_key(source, identity)
                click.echo(f"{'reading' if scratch else 'restoring'} {source}", err=True)
                archive = transfer.download(client, source, directory)
        if encryption.is_encrypted(archive):
            _require_key(source, identity)
            yield transfer.decrypt(archive, identities, directory)
        else:
            _warn_of_needless_key(source, identity)
            yield archive


def _require_key(source: S3Location | Path, identity: Path | None) -> None:
    if identity is None:
        raise BackupError(f"{source} is encrypted: name the file with its private key with --identity")


def _warn_of_needless_key(source: S3Location | Path, identity: Path | None) -> None:
    if identity:
        click.echo(f"warning: {source} is not encrypted", err=True)


def _schedule_for(layout: Layout, location: S3Location) -> Schedule:
    """Return the schedule if it names this bucket. Its server and credentials are not tried on another."""
    schedule = read_schedule(layout)
    folder = schedule.s3_folder if schedule else None
    return schedule if schedule and folder and folder.bucket == location.bucket else Schedule()


def _connected(layout: Layout, schedule: Schedule) -> closing[S3Client]:
    outbound.export(layout, load_settings(layout) or ClusterSettings())
    return closing(S3Client(schedule.s3 or S3Settings(), layout.root))


@contextmanager
def _interruptible() -> Iterator[None]:
    """Make SIGINT and SIGTERM unwind, so that an upload is aborted and the staged archive deleted."""
    before = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
