"""``lock`` and ``elect``: distributed locks and leader election."""

import asyncio
import os

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._systems.etcd.engine import RangeRequest
from sextant._systems.etcd.etcd_client import Lease, Lock
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.keys import range_lines
from sextant._tools.cli.commands.store.processes import interruption, run_to_end
from sextant._tools.cli.commands.store.settings import Command, Settings

ELECTION_TTL = 60


@click.command(cls=Command)
@click.argument("name")
@click.argument("command", nargs=-1, metavar="[-- COMMAND [ARGUMENT]...]")
@click.option(
    "--ttl",
    type=click.IntRange(min=1),
    default=10,
    show_default=True,
    metavar="SECONDS",
    help="The session's TTL: if this process dies, the lock is released after about this time at most.",
)
@click.pass_obj
def lock(settings: Settings, name: str, command: tuple[str, ...], ttl: int) -> int:
    """Hold a lock while COMMAND runs, and exit with its code. Without COMMAND, hold it until interrupted.

    COMMAND receives the lock's key in ETCD_LOCK_KEY, and the revision of its acquisition in ETCD_LOCK_REV. If the
    session's lease is lost, COMMAND goes on without the lock, and a warning is printed.

    \b
    Examples:
      sextant store lock backups -- ./back-up.sh --all
      sextant store lock backups
    """

    async def work(client: Client) -> int:
        with interruption() as interrupted:
            async with client.lease(ttl) as lease:
                held = client.lock(os.fsencode(name), lease)
                await first_of(held.acquire(), interrupted.wait())
                if interrupted.is_set():
                    return exit_codes.INTERRUPTED
                try:
                    if command:
                        await run_to_end(command, _variables(client, held))
                    else:
                        await _show_until(interrupted, settings, client, held.key, lease)
                finally:
                    if lease.lost.is_set():
                        click.echo("Warning: the lease was lost, so others may have had the lock meanwhile", err=True)
                    await held.release()
        return exit_codes.OK

    return settings.run(work)


def _variables(client: Client, held: Lock) -> dict[str, str]:
    revision = client.reply.fields["header"]["revision"]
    return {"ETCD_LOCK_KEY": os.fsdecode(held.key), "ETCD_LOCK_REV": str(revision)}


async def _show_until(interrupted: asyncio.Event, settings: Settings, client: Client, key: bytes, lease: Lease) -> None:
    """Print the ``key`` of a held lock or leadership, and wait until ``interrupted`` is set.

    Losing the lease before then is an error.
    """
    await client.range(RangeRequest(key))
    settings.show(client, range_lines(settings.output, client.reply.fields))
    await first_of(interrupted.wait(), lease.lost.wait())
    lease.check()


@click.command(cls=Command)
@click.argument("name")
@click.argument("proposal", required=False)
@click.option("-l", "--listen", is_flag=True, help="Only observe: print the leader and each change of leader.")
@click.pass_obj
def elect(settings: Settings, name: str, proposal: str | None, listen: bool) -> int:
    """Campaign in an election, and stay leader until interrupted or the lease is lost.

    \b
    Examples:
      sextant store elect primary "$(hostname)"
      sextant store elect --listen primary
    """
    if listen and proposal is not None:
        raise click.UsageError("proposal given but -l is set")
    if not listen and proposal is None:
        raise click.UsageError("no proposal argument but -l not set")

    async def observe(client: Client) -> None:
        async for _ in client.observe(os.fsencode(name)):
            settings.show(client, range_lines(settings.output, client.reply.fields))

    async def work(client: Client) -> None:
        with interruption() as interrupted:
            if proposal is None:
                await first_of(observe(client), interrupted.wait())
            else:
                await _lead(interrupted, settings, client, os.fsencode(name), os.fsencode(proposal))

    return settings.run(work)


async def _lead(interrupted: asyncio.Event, settings: Settings, client: Client, name: bytes, proposal: bytes) -> None:
    async with client.lease(ELECTION_TTL) as lease:
        campaign = asyncio.ensure_future(client.campaign(name, proposal, lease))
        await first_of(campaign, interrupted.wait())
        if not interrupted.is_set():
            leadership = campaign.result()
            await _show_until(interrupted, settings, client, leadership.key, lease)
            await leadership.resign()
