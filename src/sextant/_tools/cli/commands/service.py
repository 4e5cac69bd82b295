"""``sextant service``: start the cluster at boot, with systemd."""

import os
import re
import shutil
from pathlib import Path

import click

from sextant._cluster import outbound
from sextant._cluster.allowed_users import allow_users
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.supervision import systemd
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files.atomic import fsync_dir, write_atomic
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.data_dir import data_dir_option


def _checked_name(_context: click.Context, _option: click.Parameter, name: str) -> str:
    if not re.fullmatch(r"\w[\w.-]*", name, re.ASCII):
        raise click.BadParameter("use letters, digits, '.', '_' and '-'")
    return name.removesuffix(".service")


name_option = click.option(
    "--name", default="sextant", show_default=True, callback=_checked_name, help="The unit's name."
)


@click.group(
    cls=Group,
    hints={
        **dict.fromkeys(("ls", "list"), "'sextant get services' lists Kubernetes' Services."),
        "status": "'systemctl status sextant' shows the unit, and 'sextant status' the cluster.",
    },
)
def service() -> None:
    """Start the cluster at boot, and restart it when it fails, with systemd.

    \b
    Examples:
      sextant service install
      sextant service uninstall
    """


@service.command()
@data_dir_option
@name_option
@click.option("--dry-run", is_flag=True, help="Print the unit and change nothing.")
def install(data_dir: Path, name: str, dry_run: bool) -> int:
    """Install, enable and start a unit for 'sextant up' with its last settings; without root, a user unit.

    If the cluster runs already, the unit is not started. A user unit starts at boot only after 'loginctl
    enable-linger'. Valid proxy and CA variables that are set are saved with the cluster, for its next start.

    \b
    Examples:
      sextant service install
      sextant service install --data-dir /srv/edge --dry-run
    """
    layout, is_user = Layout(data_dir.absolute()), os.geteuid() != 0
    text = systemd.unit_text(layout, is_user=is_user)
    if dry_run:
        click.echo(text, nl=False)
        return exit_codes.OK
    if not is_user:
        systemd.require_startable()
    _systemctl("daemon-reload")  # fails before anything is written where systemd does not run
    path = _own_unit(name)
    layout.create()  # the unit does not, since it cannot tell a new directory from an absent disk
    allow_users(layout)
    outbound.save(layout)  # not in the unit, which everybody can read
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(path, text, 0o644)
    _systemctl("daemon-reload")
    _systemctl("enable", path.name)
    _sync_links(path.parent)
    click.echo(f"written and enabled: {path}", err=True)
    if supervisor_pid(layout) is None:
        _systemctl("start", "--no-block", path.name)
        click.echo(f"the cluster is starting: see '{to_type('status', layout=layout)}'", err=True)
    else:
        click.echo("the cluster runs already; unless systemd started it, systemd takes over at the next boot", err=True)
    if is_user:
        click.echo("to start it at boot rather than at login, run 'loginctl enable-linger'", err=True)
    return exit_codes.OK


@service.command()
@name_option
def uninstall(name: str) -> int:
    """Stop, disable and delete the unit. The cluster's data stays.

    \b
    Examples:
      sextant service uninstall
    """
    path = _own_unit(name)
    if not path.exists():
        click.echo(f"there is no {path}", err=True)
        return exit_codes.OK
    _systemctl("disable", "--now", path.name)
    path.unlink()
    _sync_links(path.parent)
    _systemctl("daemon-reload")
    click.echo(f"removed: {path}", err=True)
    return exit_codes.OK


def _own_unit(name: str) -> Path:
    path = systemd.unit_path(name, is_user=os.geteuid() != 0)
    if path.exists() and not path.read_bytes().startswith(systemd.HEADER.encode()):
        raise click.ClickException(f"{path} was not written by this command: move it away, or choose another --name")
    return path


def _sync_links(units: Path) -> None:
    """Make the links that enable units outlast a power cut, which systemctl does not."""
    for folder in (*units.glob("*.target.wants/"), units):
        fsync_dir(folder)


def _systemctl(*words: str) -> None:
    if (program := shutil.which("systemctl")) is None:
        raise click.ClickException(f"this machine has no systemd: have its init system run '{to_type('up')}'")
    command = [program, *(["--user"] if os.geteuid() != 0 else []), *words]
    done = run_blocking(*command, timeout_seconds=None)  # the unit has its own limits
    if done.returncode:
        raise click.ClickException(f"systemctl {' '.join(words)} failed: {done.stderr.strip()}")
