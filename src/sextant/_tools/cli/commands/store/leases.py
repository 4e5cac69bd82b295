"""``lease``: grant, keep, show and revoke leases."""

import base64
from collections.abc import Iterator

import click

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import LeaseStatus, StoreError
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.etcd_client.errors import UnavailableError
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import BAD_CONNECTION, CommandError
from sextant._tools.cli.commands.store.keys import lease_id
from sextant._tools.cli.commands.store.printers import Line, Reply
from sextant._tools.cli.commands.store.settings import Group, Settings

MIN_PAUSE_SECONDS = 0.5


@click.group(cls=Group)
def lease() -> None:
    """Grant, renew, inspect and revoke leases.

    \b
    Examples:
      sextant store lease grant 60
      sextant store put greeting hello --lease 694d5765fc71500b
      sextant store lease timetolive 694d5765fc71500b --keys
    """


@lease.command()
@click.argument("ttl", type=int)
@click.pass_obj
def grant(settings: Settings, ttl: int) -> int:
    """Grant a lease of TTL seconds. The server raises a TTL that is below its minimum.

    \b
    Examples:
      sextant store lease grant 60
    """

    async def work(client: Client) -> None:
        granted = await client.lease_grant(ttl)
        line = f"lease {granted.id:016x} granted with TTL({granted.granted_ttl}s)"
        settings.show(client, [line], document=lambda reply: _flat(reply, ID="ID", TTL="TTL") | {"Error": ""})

    return settings.run(work)


@lease.command()
@click.argument("lease", metavar="ID")
@click.pass_obj
def revoke(settings: Settings, lease: str) -> int:
    """Revoke a lease and delete its keys.

    \b
    Examples:
      sextant store lease revoke 694d5765fc71500b
    """
    wanted = lease_id(lease)

    async def work(client: Client) -> None:
        try:
            await client.lease_revoke(wanted)
        except StoreError as error:
            raise CommandError(f"failed to revoke lease ({error})") from error
        settings.show(client, [f"lease {wanted:016x} revoked"])

    return settings.run(work)


@lease.command()
@click.argument("lease", metavar="ID")
@click.option("--keys", is_flag=True, help="Also print the attached keys.")
@click.pass_obj
def timetolive(settings: Settings, lease: str, keys: bool) -> int:
    """Print a lease's remaining TTL.

    \b
    Examples:
      sextant store lease timetolive 694d5765fc71500b --keys
    """
    wanted = lease_id(lease)

    def document(reply: Fields) -> dict[str, object]:
        attached = [base64.b64encode(key).decode() for key in reply.get("keys", ())] or None
        return _flat(reply, ID="id", TTL="ttl", grantedTTL="granted-ttl") | {"keys": attached}

    async def work(client: Client) -> None:
        status = await client.lease_time_to_live(wanted, keys=keys)
        settings.show(client, _status_lines(status, with_keys=keys), document=document)

    return settings.run(work)


def _status_lines(status: LeaseStatus, *, with_keys: bool) -> Iterator[Line]:
    if status.remaining < 0:
        yield f"lease {status.id:016x} already expired"
        return
    line = f"lease {status.id:016x} granted with TTL({status.granted_ttl}s), remaining({status.remaining}s)"
    yield line.encode() + (b", attached keys([%b])" % b" ".join(status.keys) if with_keys else b"")


@lease.command("list")
@click.pass_obj
def list_leases(settings: Settings) -> int:
    """List all leases.

    \b
    Examples:
      sextant store lease list -w json
    """

    def document(reply: Fields) -> dict[str, object]:
        return _flat(reply) | {"leases": [{"id": item["ID"]} for item in reply.get("leases", ())]}

    async def work(client: Client) -> None:
        found = await client.leases()
        lines = [f"found {len(found)} leases", *(f"{lease_id:016x}" for lease_id in found)]
        settings.show(client, lines, document=document)

    return settings.run(work)


@lease.command("keep-alive")
@click.argument("lease", metavar="ID")
@click.option("--once", is_flag=True, help="Renew it once only.")
@click.pass_obj
def keep_alive(settings: Settings, lease: str, once: bool) -> int:
    """Renew a lease until it is gone or the command is interrupted.

    After the first renewal, it retries through an outage until the lease is due to expire.

    \b
    Examples:
      sextant store lease keep-alive 694d5765fc71500b
    """
    wanted, clock = lease_id(lease), SystemClock()

    async def work(client: Client) -> None:
        ends_at = clock.monotonic()
        while True:
            try:
                status = await client.lease_keep_alive(wanted)
                ends_at = clock.monotonic() + status.remaining
                await _show_renewed(settings, client, status)
            except UnavailableError as error:
                if once or clock.monotonic() >= ends_at:
                    raise
                click.echo(f"Warning: trying lease {wanted:016x} again ({error})", err=True)
                await clock.sleep(MIN_PAUSE_SECONDS)
                continue
            except RefusedError as error:
                if once or error.reason is not Reason.LEASE_NOT_FOUND:
                    raise CommandError(str(error), BAD_CONNECTION) from error
                click.echo(f"lease {wanted:016x} expired or revoked.")
                return
            if once:
                return
            await clock.sleep(max(status.remaining / 3, MIN_PAUSE_SECONDS))

    return settings.run(work)


async def _show_renewed(settings: Settings, client: Client, status: LeaseStatus) -> None:
    if settings.write_out != "simple":
        # renewals come on a stream, without what is printed of a reply
        await client.learn_header()
    header = client.reply.fields.get("header", {}) if settings.write_out != "simple" else {}
    reply = Reply(SCHEMA["LeaseKeepAliveResponse"], {"header": header, "ID": status.id, "TTL": status.remaining})
    line = f"lease {status.id:016x} keepalived with TTL({status.remaining})"
    settings.output.show(reply, [line], lambda fields: _flat(fields, ID="ID", TTL="TTL"))


def _flat(reply: Fields, **names: str) -> dict[str, object]:
    """Return a lease response in etcdctl's JSON form: header fields inlined, zero values included."""
    header: dict[str, object] = reply.get("header", {})
    return header | {name: reply.get(field, 0) for field, name in names.items()}
