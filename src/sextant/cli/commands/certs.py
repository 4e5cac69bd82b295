"""``sextant certs``: check certificate expiry and rotate the cluster CA."""

from pathlib import Path

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cli.tables import format_table
from sextant.cluster.layout import Layout
from sextant.cluster.settings import load_settings
from sextant.foundation import exit_codes
from sextant.foundation.clock import SystemClock


@click.group()
def certs() -> None:
    """Check certificate expiry and rotate the cluster CA. Certificates are renewed automatically, but copies are not.

    \b
    Examples:
      sextant certs check-expiration
    """


@certs.command("check-expiration")
@data_dir_option
def check_expiration(data_dir: Path) -> int:
    """List the certificates pki/*.crt and their expiry.

    Exits with 1 if ca.crt, apiserver.crt or admin.crt has expired.

    \b
    Examples:
      sextant certs check-expiration
    """
    from sextant.cluster.wiring.validity import certificates, validity_problem

    layout, now = Layout(data_dir.absolute()), SystemClock().now()
    ends = {path.name: found.not_valid_after_utc for path, found in certificates(layout)}
    if not ends:
        raise click.ClickException(f"there is no cluster in {layout.root}")
    rows = [
        [name, f"{end:%Y-%m-%dT%H:%M:%SZ}", f"{(end.timestamp() - now) // 86400:.0f}d"] for name, end in ends.items()
    ]
    click.echo(format_table(["CERTIFICATE", "EXPIRES", "RESIDUAL TIME"], rows))
    if problem := validity_problem(layout, now):
        raise click.ClickException(problem)
    return exit_codes.OK


@certs.command("rotate-ca")
@data_dir_option
@click.option(
    "--revoke",
    is_flag=True,
    help="Stop trusting the previous CA, for example after its key has leaked. It needs the embedded store.",
)
def rotate_ca(data_dir: Path, revoke: bool) -> int:
    """Replace the CA pki/ca.crt and its certificates, in a stopped cluster with one control plane.

    Copies of the kubeconfig must be made again, and other machines must join again.

    \b
    Examples:
      sextant down && sextant certs rotate-ca && sextant up --detach
    """
    from sextant.apiserver.pki.cluster import ClusterPKI
    from sextant.cluster.ha.member import load_member
    from sextant.cluster.supervision.backups import require_stopped
    from sextant.cluster.wiring.identity import ensure_identity

    layout = Layout(data_dir.absolute())
    pki, settings = ClusterPKI(layout.pki, SystemClock(), trusts_clock=True), load_settings(layout)
    if settings is None or not pki.ca_key_file.exists():
        raise click.ClickException(f"there is no control plane in {layout.root}")
    if (member := load_member(layout)) and member.peers:
        raise click.ClickException(
            f"the other control planes ({', '.join(member.peers)}) would not trust the new CA: remove them with "
            "'sextant member remove', rotate, save their volumes, and let them join again with empty data directories"
        )
    if member and revoke:
        raise click.ClickException(
            "--revoke is not supported with 'up --ha': etcd's record of the keys would refuse it"
        )
    if settings.store and revoke:
        raise click.ClickException(
            "--revoke is not supported with 'up --store': etcd's record of the keys would refuse it. To stop trusting "
            "the present CA, rotate without --revoke, start the cluster, and rotate again"
        )
    require_stopped(layout)
    pki.front_proxy_authority()  # it is dated anew as well, if it begins in the future
    pki.rotate_authority(keeps_former=not revoke)
    ensure_identity(layout.create(), settings, settings.certificate_names)
    click.echo(f"{pki.ca_file} is new: copy {layout.kubeconfig} again, and let other machines join again", err=True)
    if settings.store:
        click.echo("start the cluster before another rotation, so that etcd records this CA", err=True)
    return exit_codes.OK
