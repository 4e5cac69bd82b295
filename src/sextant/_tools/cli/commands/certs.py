"""``sextant certs``: check certificate expiry and rotate the cluster CA."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import SystemClock
from sextant._tools.cli.conventions.formats import output_option, print_report
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.conventions.no_cluster import no_cluster, require_data
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.tables import format_table

if TYPE_CHECKING:
    from sextant._cluster.keys.journal import KeySet


@click.group(cls=Group, aliases=dict.fromkeys(("list", "status"), "check-expiration"))
def certs() -> None:
    """Check certificate expiry and rotate the cluster CA. Certificates are renewed automatically, but copies are not.

    \b
    Examples:
      sextant certs check-expiration
    """


@certs.command("check-expiration")
@data_dir_option
@output_option()
def check_expiration(data_dir: Path, output: str = "text") -> int:
    """List the certificates pki/*.crt and their expiry.

    Exits with 1 if ca.crt, apiserver.crt or admin.crt has expired.

    \b
    Examples:
      sextant certs check-expiration
    """
    from sextant._cluster.wiring.validity import certificates, validity_problem

    layout, now = Layout(data_dir.absolute()), SystemClock().now()
    ends = {path.name: found.not_valid_after_utc for path, found in certificates(layout)}
    if not ends:
        raise click.ClickException(no_cluster(layout))
    rows = [
        [name, f"{end:%Y-%m-%dT%H:%M:%SZ}", f"{(end.timestamp() - now) // 86400:.0f}d"] for name, end in ends.items()
    ]
    items = [
        {"name": name, "expires": f"{end:%Y-%m-%dT%H:%M:%SZ}", "remainingSeconds": int(end.timestamp() - now)}
        for name, end in ends.items()
    ]
    print_report(output, {"items": items}, format_table(["CERTIFICATE", "EXPIRES", "RESIDUAL TIME"], rows))
    if problem := validity_problem(layout, now):
        raise click.ClickException(problem)
    return exit_codes.OK


@certs.command("rotate-ca")
@data_dir_option
@click.option("--revoke", is_flag=True, help="Stop trusting the previous CA. Workers must join again.")
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="After a leak: revoke the CA and all tokens, and replace the keys of service accounts, the front proxy, "
    "etcd, the mesh and encryption.yaml too.",
)
@click.option(
    "--export",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the private keys to this new file, for 'certs import' on the other control planes.",
)
def rotate_ca(data_dir: Path, revoke: bool, everything: bool = False, export: Path | None = None) -> int:
    """Replace the CA pki/ca.crt and its certificates, on a stopped control plane.

    Workers follow by themselves. Copies of the kubeconfig must be made again.

    \b
    Examples:
      sextant down && sextant certs rotate-ca && sextant up --detach
      sextant certs rotate-ca --all --export keys.json
    """
    from sextant._cluster.ha.member import load_member
    from sextant._cluster.keys.journal import write_keys
    from sextant._cluster.keys.rotation import next_keys

    layout = _stopped_control_plane(data_dir)
    member = load_member(layout)
    if member and member.peers and export is None:
        raise click.ClickException(
            f"the other control planes ({', '.join(member.peers)}) would not trust the new CA: add --export FILE, and "
            "run 'sextant certs import FILE' on each"
        )
    if export is not None and export.exists():
        raise click.ClickException(f"{export} exists: name a new file, or install it with 'sextant certs import'")
    keys = next_keys(layout, revoke=revoke, everything=everything)
    if export is not None:
        write_keys(export, keys)
    _install(layout, keys)
    if export is not None:
        click.echo(f"run 'sextant certs import' with {export} on each other control plane, then delete it", err=True)
    if revoke or everything:
        click.echo("on each worker, run 'sextant down' and a new 'sextant join'", err=True)
    else:
        click.echo("workers follow by themselves; then restart those of their pods that call the API", err=True)
    return exit_codes.OK


@certs.command("import")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@data_dir_option
def import_keys(file: Path, data_dir: Path) -> int:
    """Install the keys that 'rotate-ca --export' wrote on another control plane. This one must be stopped.

    \b
    Examples:
      sextant down && sextant certs import keys.json && sextant up --detach
    """
    from sextant._cluster.keys.journal import read_keys
    from sextant._cluster.keys.rotation import require_successor

    layout = _stopped_control_plane(data_dir)
    keys = read_keys(file)
    require_successor(layout, keys)
    _install(layout, keys)
    return exit_codes.OK


def _stopped_control_plane(data_dir: Path) -> Layout:
    from sextant._cluster.supervision.backups import require_stopped

    layout = Layout(data_dir.absolute())
    require_data(layout)
    if not (layout.pki / "ca.key").exists():
        raise click.ClickException(f"there is no control plane in {layout.root}")
    require_stopped(layout)
    return layout


def _install(layout: Layout, keys: KeySet) -> None:
    from sextant._cluster.ha.certificates import EtcdPKI
    from sextant._cluster.ha.member import load_member
    from sextant._cluster.keys.journal import install_keys
    from sextant._cluster.wiring.identity import ensure_identity

    install_keys(layout, keys)
    if settings := load_settings(layout):  # 'run control-plane' saves none, and issues certificates at its start
        ensure_identity(layout.create(), settings, settings.certificate_names)
    if member := load_member(layout):
        # The new CA has just been checked against this clock. So etcd's CA is dated anew if it begins in the future.
        EtcdPKI(layout, trusts_clock=True).ensure_member(member.address)
    click.echo(f"{layout.pki / 'ca.crt'} is new: copy {layout.kubeconfig} again", err=True)
