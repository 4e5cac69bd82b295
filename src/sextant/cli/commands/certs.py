"""``sextant certs``: the expiry of the cluster's certificates, and rotation of their authority."""

from pathlib import Path

import click

from sextant.cli.tables import format_table
from sextant.cluster.layout import Layout, data_dir_option
from sextant.cluster.settings import load_settings
from sextant.foundation import exit_codes
from sextant.foundation.clock import SystemClock


@click.group()
def certs() -> None:
    """Show when the cluster's certificates expire, and rotate their authority. They renew themselves.

    \b
    Examples:
      sextant certs check-expiration
    """


@certs.command("check-expiration")
@data_dir_option
def check_expiration(data_dir: Path) -> int:
    """List the certificates and their expiry; the exit code is 1 if clients cannot connect for that reason.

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
@click.option("--revoke", is_flag=True, help="Stop trusting the former authority, as after a leak of its key.")
def rotate_ca(data_dir: Path, revoke: bool) -> int:
    """Give the stopped cluster a new authority and new certificates.

    Copies of the kubeconfig must be made again, and other machines must join again.

    \b
    Examples:
      sextant down && sextant certs rotate-ca && sextant up --detach
    """
    from sextant.apiserver.pki.cluster import ClusterPKI
    from sextant.cluster.supervision.backups import require_stopped
    from sextant.cluster.wiring.identity import ensure_identity

    layout = Layout(data_dir.absolute())
    pki, settings = ClusterPKI(layout.pki, SystemClock()), load_settings(layout)
    if settings is None or not pki.ca_key_file.exists():
        raise click.ClickException(f"there is no control plane in {layout.root}")
    require_stopped(layout)
    pki.rotate_authority(keeps_former=not revoke)
    ensure_identity(layout.create(), settings, settings.certificate_names)
    click.echo(f"{pki.ca_file} is new: copy {layout.kubeconfig} again, and let other machines join again", err=True)
    return exit_codes.OK
