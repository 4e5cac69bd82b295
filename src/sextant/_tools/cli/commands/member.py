"""``sextant member``: list and remove control planes, and recover from the loss of etcd's quorum."""

import asyncio
from functools import partial
from pathlib import Path

import click
import msgspec

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, save_settings, supervisor_pid
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.conventions.formats import output_option, print_report
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.nodeaddress import checked_address
from sextant._tools.cli.output import show


@click.group(cls=Group)
def member() -> None:
    """Manage the control planes of a cluster that was started with 'sextant up --ha'.

    \b
    Examples:
      sextant member list
      sextant member remove cp2
    """


@member.command("list")
@data_dir_option
@output_option()
def list_members(data_dir: Path, output: str = "text") -> int:
    """List etcd's members, the leaders, and files that differ between control planes.

    Exits with 1 if there is no quorum.

    \b
    Examples:
      sextant member list -o json
    """
    return exit_codes.OK if show_members(Layout(data_dir.absolute()), output) else exit_codes.FAILURE


def show_members(layout: Layout, output: str = "text") -> bool:
    """Print the members, the quorum and the holders of the systems' Leases; return whether there is a quorum."""
    from sextant._tools.cli.control_planes import survey_control_planes

    found = survey_control_planes(layout)
    print_report(output, found.document(), found.text())
    return found.report.has_quorum


@member.command()
@click.argument("name")
@yes_option
@data_dir_option
def remove(name: str, data_dir: Path, yes: bool = False) -> int:
    """Remove another control plane, running or dead: its etcd member and its Node. NAME may be its address.

    Its node's certificates are revoked. The cluster's keys on its disk stay valid until 'certs rotate-ca --all'.

    \b
    Examples:
      kubectl drain cp2 --ignore-daemonsets && sextant member remove cp2
    """
    from sextant._cluster.ha.member import load_member
    from sextant._cluster.ha.removal import remove_control_plane

    layout = Layout(data_dir.absolute())
    if load_member(layout):  # else the removal is refused
        question = f"Remove the control plane {name}? It can return only by joining again."
        require_consent(question, yes=yes, subject=f"the control plane {name} may be removed")
    removed = asyncio.run(remove_control_plane(layout, name, partial(click.echo, err=True)))
    click.echo(f'member "{removed}" removed')
    click.echo("if that machine still exists, run 'sextant down' and 'sextant forget' there", err=True)
    click.echo("'forget' also deletes the machine's volumes and snapshots: copy what you need first", err=True)
    click.echo("if its disk is in other hands, replace the cluster's keys: 'sextant certs rotate-ca --all'", err=True)
    return exit_codes.OK


@member.command("set-aside")
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@data_dir_option
def print_set_aside(file: Path, data_dir: Path) -> int:
    """Print as YAML the objects that this machine accepted after a restore elsewhere. 'sextant status' names FILE.

    Secrets are decrypted. Deleted objects are listed on standard error.

    \b
    Examples:
      sextant member set-aside /var/lib/sextant/etcd/set-aside/after-412.json >objects.yaml
    """
    from sextant._cluster.ha.set_aside import as_manifest, read_set_aside
    from sextant._shared.foundation.formats import yamlio

    writes = read_set_aside(Layout(data_dir.absolute()), file)
    click.echo(yamlio.dump_all([as_manifest(stored) for stored in writes.objects.values()]), nl=False)
    for key in writes.deleted:
        show(f"deleted: {key}", err=True)
    if not writes.has_all_deletions:
        show("warning: etcd had compacted its history, so earlier deletions are not listed", err=True)
    for key in writes.encrypted:
        show(f"error: no key in encryption.yaml opens {key}", err=True)
    return exit_codes.FAILURE if writes.encrypted else exit_codes.OK


@member.command()
@click.option("--advertise-address", callback=checked_address, help="A new address for this machine; run 'down' first.")
@yes_option
@data_dir_option
def reset(advertise_address: str | None, yes: bool, data_dir: Path) -> int:
    """Make this machine the only member, after the quorum is lost for good. The others must join again.

    Writes that this member had not committed are lost. Its pods keep running.

    \b
    Examples:
      sextant member reset && sextant up --detach
    """
    from sextant._cluster.ha.founding import reset_cluster
    from sextant._cluster.ha.member import require_member
    from sextant._cluster.ha.member_lifecycle import why_left_behind
    from sextant._cluster.ha.membership import writable_peer
    from sextant._cluster.ha.programs import find_etcd
    from sextant._cluster.shutdown import stop_supervisor
    from sextant._cluster.supervision.backups import require_stopped
    from sextant._cluster.supervision.orphans import stop_leftovers

    layout = Layout(data_dir.absolute())
    own = require_member(layout)
    address = advertise_address or own.address
    find_etcd()
    if address != own.address:
        require_stopped(layout)
    if voter := asyncio.run(writable_peer(layout, own)):
        raise click.ClickException(
            f"the member at {voter} has a quorum, and a reset would split the cluster: use 'sextant member remove'"
        )
    if advice := asyncio.run(why_left_behind(layout)):
        raise click.ClickException(f"{advice}. A reset would make a second cluster, unless that one is stopped first")
    question = f"Are the other members ({', '.join(own.peers) or 'none'}) gone for good?"
    require_consent(question, yes=yes, subject="the other members are gone for good")
    if (pid := supervisor_pid(layout)) is not None:
        stop_supervisor(layout, pid)
    stop_leftovers(layout)
    reset_cluster(layout, msgspec.structs.replace(own, address=address))
    settings = load_settings(layout) or ClusterSettings()
    save_settings(layout, msgspec.structs.replace(settings, advertise_address=address))
    click.echo(
        f"{own.name} is the only member now: start it with '{to_type('up', '--detach', layout=layout)}'", err=True
    )
    return exit_codes.OK
