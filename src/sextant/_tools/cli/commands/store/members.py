"""``member`` and ``move-leader``: cluster membership and leadership transfer."""

from collections.abc import Sequence

import click

from sextant._shared.wire.proto.codec import Fields
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import BAD_ARGUMENTS, CommandError
from sextant._tools.cli.commands.store.quoting import quote
from sextant._tools.cli.commands.store.settings import Command, Group, Settings

HEADER = ("ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner")


def member_id(text: str) -> int:
    try:
        return int(text, 16)
    except ValueError:
        raise click.UsageError(f"bad member ID {text!r}, expecting ID in Hex") from None


@click.group(cls=Group)
def member() -> None:
    """Manage the members of an etcd cluster. Sextant's store always has one member.

    \b
    Examples:
      sextant store member list -w table
      sextant store member add m4 --peer-urls http://10.0.0.4:2380 --learner
    """


@member.command("list")
@click.option(
    "--consistency",
    type=click.Choice(["l", "s"]),
    default="l",
    help="Linearizable, or serializable (the queried server's local view).",
)
@click.pass_obj
def list_members(settings: Settings, consistency: str) -> int:
    """List all members.

    \b
    Examples:
      sextant store member list -w table
    """

    async def work(client: Client) -> None:
        found = await client.members(linearizable=consistency == "l")
        rows = [_row(member) for member in found]
        if settings.write_out == "table":
            settings.output.show_rows(HEADER, rows, None, ())
        else:
            settings.show(client, (", ".join(row) for row in rows))

    return settings.run(work)


def _row(one: Fields) -> list[str]:
    name, urls = one.get("name", ""), [",".join(one.get(kind, ())) for kind in ("peerURLs", "clientURLs")]
    is_learner = str(one.get("isLearner", False)).lower()
    return [f"{one.get('ID', 0):x}", "started" if name else "unstarted", name, *urls, is_learner]


@member.command()
@click.argument("name")
@click.option("--peer-urls", required=True, metavar="URL,...", help="The new member's peer URLs.")
@click.option("--learner", is_flag=True, help="Add it as a non-voting learner.")
@click.pass_obj
def add(settings: Settings, name: str, peer_urls: str, learner: bool) -> int:
    """Add a member, and print the settings to start it with.

    \b
    Examples:
      sextant store member add m4 --peer-urls http://10.0.0.4:2380 --learner
    """

    async def work(client: Client) -> None:
        new_id = await client.member_add(peer_urls.split(","), is_learner=learner)
        reply = client.reply.fields
        role = " as learner" if learner else ""
        line = f"Member {new_id:16x} added{role} to cluster {reply['header'].get('cluster_id', 0):16x}"
        settings.show(client, [line, "", *_environment(name, peer_urls, new_id, reply.get("members", ()))])

    return settings.run(work)


def _environment(name: str, peer_urls: str, new_id: int, members: Sequence[Fields]) -> list[str]:
    known = [
        f"{name if member['ID'] == new_id else member.get('name', '')}={url}"
        for member in members
        for url in member.get("peerURLs", ())
    ]
    values = {
        "ETCD_NAME": name,
        "ETCD_INITIAL_CLUSTER": ",".join(known),
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": peer_urls,
        "ETCD_INITIAL_CLUSTER_STATE": "existing",
    }
    return [f"{variable}={quote(value.encode())}" for variable, value in values.items()]


def _show_change(settings: Settings, client: Client, wanted: int, what: str) -> None:
    cluster = client.reply.fields["header"].get("cluster_id", 0)
    settings.show(client, [f"Member {wanted:16x} {what} cluster {cluster:16x}"])


@member.command()
@click.argument("member", metavar="ID")
@click.pass_obj
def remove(settings: Settings, member: str) -> int:
    """Remove a member; it stops.

    \b
    Examples:
      sextant store member remove 8e9e05c52164694d
    """
    wanted = member_id(member)

    async def work(client: Client) -> None:
        await client.member_remove(wanted)
        _show_change(settings, client, wanted, "removed from")

    return settings.run(work)


@member.command()
@click.argument("member", metavar="ID")
@click.option("--peer-urls", required=True, metavar="URL,...", help="The member's new peer URLs.")
@click.pass_obj
def update(settings: Settings, member: str, peer_urls: str) -> int:
    """Update a member's peer URLs.

    \b
    Examples:
      sextant store member update 8e9e05c52164694d --peer-urls http://10.0.0.5:2380
    """
    wanted = member_id(member)

    async def work(client: Client) -> None:
        await client.member_update(wanted, peer_urls.split(","))
        _show_change(settings, client, wanted, "updated in")

    return settings.run(work)


@member.command()
@click.argument("member", metavar="ID")
@click.pass_obj
def promote(settings: Settings, member: str) -> int:
    """Promote a learner to a voting member.

    \b
    Examples:
      sextant store member promote 8e9e05c52164694d
    """
    wanted = member_id(member)

    async def work(client: Client) -> None:
        await client.member_promote(wanted)
        _show_change(settings, client, wanted, "promoted in")

    return settings.run(work)


@click.command(cls=Command)
@click.argument("member", metavar="ID")
@click.pass_obj
def move_leader(settings: Settings, member: str) -> int:
    """Transfer leadership to another member. --endpoints must include the current leader.

    \b
    Examples:
      sextant store move-leader 8e9e05c52164694d --endpoints 10.0.0.1:2379,10.0.0.2:2379
    """
    wanted = member_id(member)

    async def work(_: Client) -> None:
        options = settings.options()
        for target in settings.targets:
            async with settings.client(target, options=options) as client:
                await client.status()
                leader = client.reply.fields.get("leader", 0)
                if leader == client.reply.fields["header"].get("member_id", 0):
                    await client.move_leader(wanted)
                    settings.show(client, [f"Leadership transferred from {leader:x} to {wanted:x}"])
                    return
        raise CommandError(f"no leader endpoint given at [{' '.join(settings.targets)}]", BAD_ARGUMENTS)

    return settings.run(work)
