"""``migrate``: copy keys between embedded stores and etcd clusters."""

from dataclasses import replace
from pathlib import Path

import click

from sextant._cluster.serve import run_loop
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._systems.etcd.auth_migration import migrate_with_users
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.etcd_client import EtcdOptions
from sextant._systems.etcd.factory import SCHEME
from sextant._systems.etcd.migration_marker import MARKER, mark_migrated
from sextant._tools.cli.commands.store.locations import engine_of
from sextant._tools.cli.commands.store.settings import Command, Settings

_HINT = (
    "--user, --cacert, --cert, --key and the timeouts of 'sextant store' apply to each etcd:// address. "
    "An address can name files of its own: ?ca=FILE&cert=FILE&key=FILE."
)
_UNUSED = ("endpoints", "write_out", "hex")


@click.command("migrate", cls=Command, epilog=_HINT)
@click.argument("source")
@click.argument("target")
def migrate_command(source: str, target: str) -> int:
    """Copy all keys, leases, users and roles to an empty store, and verify the keys. History stays behind.

    SOURCE and TARGET are directories of stopped embedded stores, or etcd://HOST:PORT,...

    \b
    Examples:
      sextant store migrate ./cluster/store etcd://10.0.0.1:2379,10.0.0.2:2379
    """
    settings = click.get_current_context().ensure_object(Settings)
    defaults = Settings()
    for name in _UNUSED:
        if getattr(settings, name) != getattr(defaults, name):
            _warn(f"--{name.replace('_', '-')} has no effect on migrate")
    options = replace(settings, endpoints="").options()
    if settings.command_timeout == defaults.command_timeout:  # too short to outlast an election
        options = replace(options, total_seconds=EtcdOptions().total_seconds)

    async def work() -> int:
        if not source.startswith(SCHEME) and not holds_store(Path(source)):
            raise SextantError(f"{source} holds no store: want a store's directory, or etcd://HOST:PORT,...")
        async with engine_of(source, options) as old, engine_of(target, options) as new:
            done, access = await migrate_with_users(old, new, _warn)
        if not target.startswith(SCHEME):
            (Path(target) / MARKER).unlink(missing_ok=True)
        elif not source.startswith(SCHEME):
            mark_migrated(Path(source), target)
        click.echo(f"{done.keys} keys and {done.leases} leases copied; SHA-256 of both sides: {done.digest}")
        if access.users or access.roles:
            click.echo(f"{len(access.users)} users and {len(access.roles)} roles copied")
        return exit_codes.OK

    return run_loop(work())


def _warn(text: str) -> None:
    click.echo(f"warning: {text}", err=True)
