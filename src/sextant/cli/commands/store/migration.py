"""``migrate``: copy keys between embedded stores and etcd clusters."""

from dataclasses import asdict
from pathlib import Path

import click

from sextant.cli.commands.store.locations import engine_of
from sextant.cli.commands.store.settings import Command, Settings
from sextant.cluster.serve import run_loop
from sextant.foundation import exit_codes
from sextant.foundation.errors import SextantError
from sextant.store.disk.wal import holds_store
from sextant.store.factory import SCHEME
from sextant.store.migration import MigrationResult, migrate
from sextant.store.migration_marker import MARKER, mark_migrated

_HINT = (
    "For TLS, add ?ca=FILE&cert=FILE&key=FILE to an etcd:// address. "
    "Migration cannot log in with a password, and takes no options of 'sextant store'."
)


@click.command("migrate", cls=Command, epilog=_HINT)
@click.argument("source")
@click.argument("target")
def migrate_command(source: str, target: str) -> int:
    """Copy all keys, with their leases, to an empty store, and verify the copy. Users, roles and history stay behind.

    SOURCE and TARGET are directories of stopped embedded stores, or etcd://HOST:PORT,...

    \b
    Examples:
      sextant store migrate ./cluster/store etcd://10.0.0.1:2379,10.0.0.2:2379
    """
    given, defaults = asdict(click.get_current_context().ensure_object(Settings)), asdict(Settings())
    if idle := [f"--{name.replace('_', '-')}" for name, value in given.items() if value != defaults[name]]:
        click.echo(f"warning: {', '.join(idle)}: no effect, as options or as variables. {_HINT}", err=True)

    async def work() -> int:
        if not source.startswith(SCHEME) and not holds_store(Path(source)):
            raise SextantError(f"{source} holds no store: want a store's directory, or etcd://HOST:PORT,...")
        async with engine_of(source) as old, engine_of(target) as new:
            done: MigrationResult = await migrate(old, new)
        if not target.startswith(SCHEME):
            (Path(target) / MARKER).unlink(missing_ok=True)
        elif not source.startswith(SCHEME):
            mark_migrated(Path(source), target)
        click.echo(f"{done.keys} keys and {done.leases} leases copied; SHA-256 of both sides: {done.digest}")
        return exit_codes.OK

    return run_loop(work())
