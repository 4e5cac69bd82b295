"""``make-mirror``: continuously replicate keys to another store."""

import asyncio
import logging
import os
from collections.abc import Callable
from itertools import groupby
from typing import Any

import click

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._systems.etcd.engine import (
    DeleteRangeRequest,
    Event,
    EventType,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchRequest,
)
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import CommandError
from sextant._tools.cli.commands.store.keys import key_range
from sextant._tools.cli.commands.store.quoting import quote
from sextant._tools.cli.commands.store.settings import Command, Settings

logger = logging.getLogger("sextant.cli.commands.store.mirror")

PAGE_KEYS = 100
REPORT_SECONDS = 30.0


class Mirror:
    """Writes changes to the destination, rewriting the key prefix. ``count`` is the number written."""

    def __init__(self, target: Client, rename: Callable[[bytes], bytes], max_ops: int) -> None:
        self._target = target
        self._rename = rename
        self._max_ops = max_ops
        self.count = 0

    async def copy(self, source: Client, start: bytes, end: bytes) -> int:
        """Copy the keys in ``[start, end)`` from ``source`` to the destination.

        Return the revision at which they were read.
        """
        revision = 0
        while True:
            page = await source.range(RangeRequest(start, end, limit=PAGE_KEYS, revision=revision))
            revision = revision or page.revision
            kvs = [kv for kv in page.kvs if self._admit(kv.key)]
            await asyncio.gather(*(self._target.put(PutRequest(self._rename(kv.key), kv.value)) for kv in kvs))
            self.count += len(kvs)
            if not page.more:
                return revision
            start = page.kvs[-1].key + b"\0"

    async def follow(self, source: Client, request: WatchRequest) -> None:
        """Replicate the changes that the watch ``request`` on ``source`` reports, until the watch ends.

        A transaction stays atomic unless it has more than ``--max-txn-ops`` changes.
        """
        async for batch in await source.watch(request):
            for _, events in groupby(batch.events, lambda event: event.kv.mod_revision):
                changes = [self._operation(event) for event in events if self._admit(event.kv.key)]
                for at in range(0, len(changes), self._max_ops):
                    part = tuple(changes[at : at + self._max_ops])
                    await self._target.txn(TxnRequest(success=part))
                    self.count += len(part)

    def _admit(self, key: bytes) -> bool:
        """Return whether ``key`` has a name in the destination, and warn if not: no store takes an empty key."""
        if self._rename(key):
            return True
        click.echo(f"Warning: skipping the key {quote(key)}, which is empty without its prefix", err=True)
        return False

    def _operation(self, event: Event) -> PutRequest | DeleteRangeRequest:
        key = self._rename(event.kv.key)
        return DeleteRangeRequest(key) if event.type is EventType.DELETE else PutRequest(key, event.kv.value)

    async def report(self) -> None:
        async for attempt in every(REPORT_SECONDS, "mirror report", SystemClock(), logger, fatal=OSError):
            with attempt:
                click.echo(self.count)


@click.command(cls=Command)
@click.argument("destination", metavar="HOST:PORT")
@click.option("--prefix", default="", metavar="KEY", help="Only keys that start with KEY.")
@click.option("--dest-prefix", default="", metavar="KEY", help="Replace the prefix with this one in the destination.")
@click.option(
    "--no-dest-prefix", is_flag=True, help="Strip the prefix in the destination; a key equal to it is skipped."
)
@click.option("--rev", default=0, help="Replicate changes from this revision on, without the initial copy.")
@click.option(
    "--max-txn-ops",
    type=click.IntRange(min=1),
    default=128,
    show_default=True,
    help="The maximum number of operations per transaction in the destination.",
)
@click.option("--dest-user", default="", metavar="NAME[:PASSWORD]", help="The user name for the destination.")
@click.option("--dest-password", metavar="PASSWORD", help="That user's password.")
@click.option("--dest-cacert", type=click.Path(exists=True), help="The CA that verifies the destination's certificate.")
@click.option("--dest-cert", type=click.Path(exists=True), help="The client certificate for the destination.")
@click.option("--dest-key", type=click.Path(exists=True), help="That certificate's key.")
@click.pass_obj
def make_mirror(settings: Settings, /, destination: str, prefix: str, rev: int, max_txn_ops: int, **given: Any) -> int:
    """Copy keys to another store and replicate their changes until interrupted.

    Prints the number of copied changes every 30 seconds. Leases are not copied. Other keys in the destination are kept.

    \b
    Examples:
      sextant store make-mirror 10.0.0.9:2379 --prefix /config/
    """
    if given["no_dest_prefix"] and given["dest_prefix"]:
        raise click.UsageError("`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one")
    old = os.fsencode(prefix)
    new = b"" if given["no_dest_prefix"] else os.fsencode(given["dest_prefix"]) or old
    there = {name: given[f"dest_{name}"] for name in ("user", "password", "cacert", "cert", "key")}
    target = Settings(
        destination, command_timeout=settings.command_timeout, dial_timeout=settings.dial_timeout, **there
    )

    async def work(client: Client) -> None:
        start, end = key_range([prefix], prefix=True, from_key=False)
        async with target.client() as other:
            mirror = Mirror(other, lambda key: new + key[len(old) :], max_txn_ops)

            async def keep() -> None:
                first = rev or await mirror.copy(client, start, end) + 1
                await mirror.follow(client, WatchRequest(start, end, first))

            await first_of(keep(), mirror.report())
            raise CommandError("the source has ended the watch")

    return settings.run(work)
