"""``sextant join``: add this machine to a cluster as a node or as a control plane."""

import os
import re
from pathlib import Path
from typing import Any

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import (
    DEFAULT_PORT,
    ClusterSettings,
    load_settings,
    require_restore_finished,
    save_settings,
    supervisor_pid,
)
from sextant._shared.foundation.linux.conntrack import local_addresses
from sextant._tools.cli.commands.up import SYSTEM_LIST
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.nodeaddress import checked_address, publish_option, source_address


@click.command()
@click.argument("server", metavar="HOST:PORT")
@click.option("--token", required=True, envvar="SEXTANT_TOKEN", help="A bootstrap token; also $SEXTANT_TOKEN.")
@click.option(
    "--discovery-token-ca-cert-hash",
    "pins",
    required=True,
    multiple=True,
    metavar="sha256:HEX",
    help="The hash of the cluster CA's public key.",
)
@click.option("--node-name", default="", help="The node's name.  [default: the last one, else the host's name]")
@click.option(
    "--advertise-address",
    callback=checked_address,
    help="The address at which other nodes reach this one. "
    "[default: the last one, else the source address towards the server]",
)
@publish_option
@click.option("--control-plane", is_flag=True, help="Also run a control plane and an etcd member; see 'up --ha'.")
@click.option("--with", "added", **SYSTEM_LIST, help="With --control-plane: start these optional systems as well.")
@click.option("--without", **SYSTEM_LIST, help="With --control-plane: do not start these systems, such as node.")
@click.option("--install", is_flag=True, help="Install missing system programs first (Debian-like systems, as root).")
@data_dir_option
def join(
    server: str,
    token: str,
    pins: tuple[str, ...],
    node_name: str,
    advertise_address: str | None,
    data_dir: Path,
    control_plane: bool = False,
    install: bool = False,
    **choices: Any,
) -> int:
    """Join this machine to a cluster, as a node or a control plane. Afterwards, use 'sextant down' and 'sextant up'.

    \b
    Examples:
      sextant token create --print-join-command       on the cluster's first machine
      sextant join 192.0.2.1:6443 --token abcdef.0123456789abcdef --discovery-token-ca-cert-hash sha256:...
      sextant token create --control-plane --print-join-command      prints the command for a control plane
    """
    import asyncio

    from sextant._cluster.supervision import preflight, startup
    from sextant._cluster.supervision.host_checks import warn_of_host_conflicts
    from sextant._cluster.wiring.join import enrol

    place = re.fullmatch(r"(?:https://)?([\w.-]+)(?::(\d{1,5}))?/?", server)
    if place is None or (port := int(place[2] or DEFAULT_PORT)) > 65535:
        raise click.BadParameter(f"{server!r} is not HOST:PORT")
    if install:
        preflight.install_programs()
    if control_plane:
        from sextant._tools.cli.commands.join_control_plane import JoinRequest, join_control_plane

        request = JoinRequest(place[1], port, token.strip(), pins, node_name, advertise_address or "", choices)
        return join_control_plane(Layout(data_dir.absolute()).create(), request, install=install)
    publish = choices.pop("publish", None)
    if any(choice is not None for choice in choices.values()) or token.count(".") > 1:
        raise click.UsageError("--with, --without and a control-plane token need --control-plane")
    if os.geteuid() != 0 or not preflight.can_run_node():
        raise click.ClickException("joining needs root and a machine that can run containers: see 'sextant doctor'")
    layout = Layout(data_dir.absolute()).create()
    saved = _require_joinable(layout)
    settings = _node_settings(saved, place[1], port, node_name, advertise_address, publish)
    preflight.require_node(settings, layout)
    preflight.require_ports(settings, layout)
    settings = asyncio.run(enrol(layout, settings, token.strip(), pins))
    save_settings(layout, settings)
    warn_of_host_conflicts(layout, settings)
    return startup.start_detached(layout, settings)


def _require_joinable(layout: Layout) -> ClusterSettings:
    """Refuse a data directory that is in use. Return the settings of its last join, or the defaults."""
    require_restore_finished(layout)
    last = load_settings(layout)
    if last is not None and last.joined and supervisor_pid(layout) is not None:
        raise click.ClickException(f"this machine runs a node: to join again, first '{to_type('down', layout=layout)}'")
    if supervisor_pid(layout) is not None or any(layout.store.iterdir()) or (last is not None and not last.joined):
        raise click.ClickException(f"{layout.root} holds a cluster or a running node: choose another --data-dir")
    return last or ClusterSettings()


def _node_settings(
    saved: ClusterSettings, host: str, port: int, node_name: str, advertise_address: str | None, publish: str | None
) -> ClusterSettings:
    """Complete the flags with the ``saved`` settings, except addresses that this machine no longer has."""
    url = f"https://{host}:{port}"
    if advertise_address is None and saved.joined == url and saved.advertise_address in local_addresses():
        advertise_address = saved.advertise_address
    return ClusterSettings(
        node_name=node_name or saved.effective_node_name,
        advertise_address=advertise_address or source_address(host, port),
        joined=url,
        publish=saved.publish if publish is None else publish,
        port=saved.port,
        kubelet_port=saved.kubelet_port,
        node_ip=saved.node_ip if saved.node_ip in local_addresses() else "",
        mtu=saved.mtu,
        max_pods=saved.max_pods,
        host_paths=saved.host_paths,
    )
