"""``snapshot``: save, inspect and restore store snapshots."""

import asyncio
import hashlib
import os
from pathlib import Path

import click

from sextant._cluster.serve import run_loop
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.links import followed
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log_reader import summarize
from sextant._systems.etcd.snapshot import DIGEST_BYTES, advance_revision, restore
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.endpoints import size_text
from sextant._tools.cli.commands.store.errors import INTERRUPTED, CommandError
from sextant._tools.cli.commands.store.locations import engine_of
from sextant._tools.cli.commands.store.settings import Group, Settings


@click.group(cls=Group)
def snapshot() -> None:
    """Save, inspect and restore snapshots.

    \b
    Examples:
      sextant store snapshot save backup.db
      sextant store snapshot status backup.db -w table
      sextant store snapshot restore backup.db --data-dir ./restored
    """


@snapshot.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.pass_obj
def save(settings: Settings, file: Path) -> int:
    """Save a snapshot to FILE atomically.

    \b
    Examples:
      sextant store snapshot save backup.db
    """

    async def work(client: Client) -> None:
        target = followed(file)
        part = target.with_name(target.name + ".part")
        try:
            await _download(client, part)
            part.replace(target)
        except StoreError as error:
            raise CommandError(str(error), INTERRUPTED) from error
        finally:
            part.unlink(missing_ok=True)
        click.echo(f"Snapshot saved at {file}")

    return settings.run(work)


async def _download(client: Client, part: Path) -> None:
    """Download a store snapshot to the temporary file ``part``, and verify its trailing SHA-256 checksum."""
    digest, tail = hashlib.sha256(), b""
    # a snapshot holds every secret of the store: it is its owner's alone
    with os.fdopen(os.open(part, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "wb") as out:
        async for chunk in client.snapshot():
            out.write(chunk)
            tail += chunk
            digest.update(tail[:-DIGEST_BYTES])
            tail = tail[-DIGEST_BYTES:]
        out.flush()
        os.fsync(out.fileno())
    if digest.digest() != tail:
        raise SextantError(f"the snapshot arrived damaged: its SHA-256 is not {tail.hex()}")


@snapshot.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.pass_obj
def status(settings: Settings, file: Path) -> int:
    """Verify a snapshot, and print its hash, revision, number of keys and size.

    \b
    Examples:
      sextant store snapshot status backup.db -w table
    """
    found = summarize(file)
    values = {"hash": found.hash, "revision": found.revision, "totalKey": found.keys, "totalSize": found.size_bytes}
    labels = zip(("Hash", "Revision", "Keys", "Size"), values.values(), strict=True)
    row = [f"{found.hash:x}", str(found.revision), str(found.keys), size_text(found.size_bytes)]
    header = ("hash", "revision", "total keys", "total size")
    settings.output.show_rows(header, [row], values, (f'"{label}" : {value}' for label, value in labels))
    return exit_codes.OK


@snapshot.command("restore")
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option("--data-dir", required=True, type=click.Path(path_type=Path, file_okay=False), help="An empty directory.")
@click.option(
    "--bump-revision",
    type=click.IntRange(0, 1 << 40),
    default=0,
    metavar="NUMBER",
    help="Advance the revision by this much and mark the history compacted, so that watchers relist.",
)
@click.option(
    "--skip-hash-check",
    is_flag=True,
    help="Do not check an etcd database's checksum; a copy of member/snap/db has none.",
)
def restore_command(file: Path, data_dir: Path, bump_revision: int, *, skip_hash_check: bool) -> int:
    """Restore a snapshot, Sextant's or etcd's, into a new data directory for Sextant's store.

    \b
    Examples:
      sextant store snapshot restore backup.db --data-dir ./restored
    """

    def move(directory: Path) -> None:
        advance_revision(FileLog(directory), bump_revision)

    async def work() -> int:
        prepare = move if bump_revision else None
        await asyncio.to_thread(restore, file, data_dir, prepare, skip_hash_check=skip_hash_check)
        async with engine_of(str(data_dir)) as engine:
            status = await engine.status()
        click.echo(f"Restored revision {status.revision} into {data_dir}")
        return exit_codes.OK

    return run_loop(work())
