"""``sextant run``: runs one component in the foreground, on another machine or alongside upstream components."""

import os
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path

import click
import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.settings import (
    CLUSTER_CIDR,
    SERVICE_CIDR,
    ClusterSettings,
    load_settings,
    require_restore_finished,
)
from sextant._cluster.systems import NODE_LISTENERS, SEPARATE_LISTENERS_VARIABLE
from sextant._tools.cli.commands.console import run_console
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.conventions.no_cluster import require_kubeconfig
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.linux_only import require_linux
from sextant._tools.cli.nodeaddress import checked_range
from sextant._tools.cli.runoptions import (
    address_option,
    checked_store,
    kubeconfig_option,
    log_format_option,
    log_level_option,
    socket_path,
)

DUPLICATES = frozenset({"etcdctl", "promtool"})
"""The help leaves these out. Links with the originals' names use them, and people use 'store' and 'promtool'."""

store_option = click.option(
    "--store",
    default="",
    metavar="etcd://HOST:PORT,...",
    callback=checked_store,
    help=(
        "An etcd cluster to keep the state in; with TLS: etcd://...?ca=FILE&cert=FILE&key=FILE.  [default: that of "
        "'sextant up', else the embedded store]"
    ),
)

listen_option = click.option(
    "--listen",
    metavar="HOST:PORT",
    help="The listen address, in addition to loopback. [default: as in 'sextant up', else 127.0.0.1:6443]",
)
names_option = click.option(
    "--tls-san",
    "names",
    multiple=True,
    metavar="NAME",
    help="An additional host name or IP for the server's certificate; repeatable. [default: as in 'sextant up']",
)
cluster_cidr_option = click.option(
    "--cluster-cidr",
    metavar="CIDR",
    callback=checked_range,
    help=f"The range for pods of the cluster in --store. [default: as in 'sextant up', else {CLUSTER_CIDR}]",
)
service_cidr_option = click.option(
    "--service-cidr",
    metavar="CIDR",
    callback=checked_range,
    help=f"The range for Services of the cluster in --store. [default: as in 'sextant up', else {SERVICE_CIDR}]",
)


class RunGroup(Group):
    """The ``run`` group: the built-in commands, plus one for each registered system and program."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        from sextant._tools.cli import registered

        del ctx
        return sorted({*self.commands, *registered.names()})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        from sextant._tools.cli import registered

        del ctx
        command = self.commands.get(cmd_name) or registered.command(cmd_name)
        if command and cmd_name in DUPLICATES:
            command.hidden = True
        return command

    def advice(self, ctx: click.Context, word: str) -> str:
        containers = (
            "'sextant run' runs Sextant's systems. For a container, use 'kubectl run' or 'sextant compose run'."
        )
        return f"{super().advice(ctx, word)}\n\n{containers}".lstrip()

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        from sextant._cluster.installed import is_program

        rows = self.summaries(ctx).items()
        with formatter.section("Drop-in replacements, with the originals' flags and files"):
            formatter.write_dl([(name, text) for name, text in rows if is_program(name)])
        with formatter.section("Parts of a cluster of 'sextant up', and add-ons"):
            formatter.write_dl([(name, text) for name, text in rows if not is_program(name)])


@click.group(cls=RunGroup)
def run() -> None:
    """Run one system, or a drop-in replacement such as etcd or prometheus, in the foreground.

    \b
    Examples:
      sextant run etcd --data-dir ./store
      sextant run control-plane --data-dir ./cluster
      sextant run scheduler --kubeconfig ~/.kube/config
      sextant run prometheus --config.file=prometheus.yml
    """
    system = click.get_current_context().invoked_subcommand
    if system in ("runtime", "containerd", "node", NODE_LISTENERS):
        require_linux(f"'sextant run {system}'")


@run.command("etcd-member")
@data_dir_option
def etcd_member(data_dir: Path) -> int:
    """Run the etcd member of a control plane that was set up with 'up --ha' or 'join --control-plane'.

    \b
    Examples:
      sextant run etcd-member --data-dir /var/lib/sextant
    """
    import asyncio

    from sextant._cluster.ha.following import follow_invitation
    from sextant._cluster.ha.member import require_member
    from sextant._cluster.ha.programs import exec_server

    layout = Layout(data_dir.absolute())
    asyncio.run(follow_invitation(layout))
    exec_server(layout, require_member(layout))


@run.command("managed-alertmanager", hidden=True)
@click.argument("file", type=click.Path(path_type=Path))
@click.argument("flags", nargs=-1)
@click.option(
    "--fall-back", is_flag=True, help="FILE is a data directory's: while it is invalid, use the last valid one."
)
def managed_alertmanager(file: Path, flags: tuple[str, ...], fall_back: bool = False) -> None:
    """Run the Alertmanager of 'up --with alertmanager' with the configuration FILE.

    If it listens on 127.0.0.1:9093, FILE is reloaded on change.

    \b
    Examples:
      sextant run managed-alertmanager alertmanager.yaml -- --web.listen-address=127.0.0.1:9093
    """
    import asyncio

    from sextant._cluster.alertmanager.runner import run_alertmanager
    from sextant._shared.foundation import logs
    from sextant._shared.foundation.clock import SystemClock

    logs.configure(format="text", level="info")
    asyncio.run(run_alertmanager(file, flags, SystemClock(), falls_back=fall_back))


@run.command("control-plane")
@listen_option
@names_option
@store_option
@cluster_cidr_option
@service_cidr_option
@data_dir_option
@log_format_option
@log_level_option
def control_plane(
    listen: str | None,
    names: tuple[str, ...],
    store: str,
    data_dir: Path,
    log_format: str,
    log_level: str,
    cluster_cidr: str | None = None,
    service_cidr: str | None = None,
) -> int:
    """Run the API server, controllers, scheduler and, unless the state is in etcd, the store in one process.

    \b
    Examples:
      sextant run control-plane --data-dir ./cluster
    """
    from sextant._cluster.node_process import expose_backup_metrics
    from sextant._cluster.serve import serve
    from sextant._cluster.wiring.controlplane import control_plane_chores, control_plane_stages

    layout, settings = _cluster(data_dir, listen, names)
    settings = _with_stores_ranges(layout, settings, store, cluster_cidr, service_cidr)
    stages = control_plane_stages(layout, settings, store)
    chores = control_plane_chores(layout, settings)
    chores.append(partial(expose_backup_metrics, layout))
    return serve(stages, log_format=log_format, level=log_level, chores=chores)


@run.command()
@listen_option
@names_option
@store_option
@cluster_cidr_option
@service_cidr_option
@data_dir_option
@log_format_option
@log_level_option
def apiserver(
    listen: str | None,
    names: tuple[str, ...],
    store: str,
    data_dir: Path,
    log_format: str,
    log_level: str,
    cluster_cidr: str | None = None,
    service_cidr: str | None = None,
) -> int:
    """Run the API server, with its embedded store or on etcd.

    \b
    Examples:
      sextant run apiserver --data-dir ./cluster --store etcd://127.0.0.1:2379
    """
    from sextant._cluster.serve import serve
    from sextant._cluster.wiring.controlplane import control_plane_chores, control_plane_stages

    layout, settings = _cluster(data_dir, listen, names)
    settings = _with_stores_ranges(layout, settings, store, cluster_cidr, service_cidr)
    stages = control_plane_stages(layout, settings, store)
    return serve(stages[:1], log_format=log_format, level=log_level, chores=control_plane_chores(layout, settings))


@run.command()
@data_dir_option
@kubeconfig_option
@log_format_option
@log_level_option
def scheduler(data_dir: Path, kubeconfig: Path | None, log_format: str, log_level: str) -> int:
    """Run the scheduler against an API server.

    \b
    Examples:
      sextant run scheduler --kubeconfig ~/.kube/config
    """
    from sextant._cluster.serve import serve
    from sextant._cluster.wiring.remote import remote_endpoint
    from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig

    endpoint = remote_endpoint(kubeconfig or require_kubeconfig(Layout(data_dir.absolute())))
    config = SchedulerConfig(leader_elect=True)
    return serve([lambda: {"scheduler": config}], {"apiserver": endpoint}, log_format=log_format, level=log_level)


@run.command()
@data_dir_option
@kubeconfig_option
@log_format_option
@log_level_option
def controllers(data_dir: Path, kubeconfig: Path | None, log_format: str, log_level: str) -> int:
    """Run the controllers against an API server.

    \b
    Examples:
      sextant run controllers --kubeconfig ~/.kube/config
    """
    from sextant._cluster.serve import serve
    from sextant._cluster.wiring.controlplane import remote_controllers
    from sextant._cluster.wiring.remote import remote_endpoint

    path = kubeconfig or require_kubeconfig(Layout(data_dir.absolute()))
    return serve(
        [remote_controllers(path)], {"apiserver": remote_endpoint(path)}, log_format=log_format, level=log_level
    )


@run.command()
@data_dir_option
@log_format_option
@log_level_option
@address_option
def runtime(address: Path | None, data_dir: Path, log_format: str, log_level: str) -> int:
    """Run the container runtime, serving the CRI on a Unix socket.

    \b
    Examples:
      sextant run runtime --address /run/sextant/cri.sock
    """
    from sextant._cluster.serve import serve
    from sextant._cluster.wiring.nodeconfig import runtime_config

    layout = Layout(data_dir.absolute()).create()
    socket = address or layout.cri_socket
    return serve(
        [lambda: {"runtime": replace(runtime_config(layout), socket=socket)}], log_format=log_format, level=log_level
    )


@run.command()
@data_dir_option
@kubeconfig_option
@log_format_option
@log_level_option
@click.option(
    "--container-runtime-endpoint",
    "socket",
    metavar="SOCKET",
    callback=socket_path,
    help="The socket of an external CRI runtime, such as containerd. [default: the built-in runtime]",
)
@click.option(
    "--separate-listeners",
    is_flag=True,
    envvar=SEPARATE_LISTENERS_VARIABLE,
    help=f"Leave cluster DNS and published ports to 'sextant run {NODE_LISTENERS}', as 'sextant up' does.",
)
def node(
    socket: Path | None,
    data_dir: Path,
    kubeconfig: Path | None,
    log_format: str,
    log_level: str,
    separate_listeners: bool = False,
) -> int:
    """Run the node agent and its container runtime; rootless for users other than root.

    \b
    Examples:
      sextant run node --data-dir ./cluster
    """
    from sextant._cluster.node_process import serve_node

    layout, settings = _cluster(data_dir)
    if os.geteuid() != 0:
        from sextant._cluster.rootless.node import run_node

        return run_node(layout, settings, sys.argv[1:], has_listeners=not separate_listeners, kubeconfig=kubeconfig)
    return serve_node(
        layout,
        settings,
        kubeconfig,
        socket,
        has_listeners=not separate_listeners,
        log_format=log_format,
        level=log_level,
    )


@run.command(NODE_LISTENERS)
@data_dir_option
@kubeconfig_option
@log_format_option
@log_level_option
def node_listeners(data_dir: Path, kubeconfig: Path | None, log_format: str, log_level: str) -> int:
    """Run cluster DNS and the published ports beside 'sextant run node --separate-listeners'.

    \b
    Examples:
      sextant run node-listeners --data-dir ./cluster
    """
    from sextant._cluster.node_process import listener_components
    from sextant._cluster.serve import serve

    layout, settings = _cluster(data_dir)
    components = listener_components(layout, settings, kubeconfig)
    return serve([], log_format=log_format, level=log_level, components=components)


def _cluster(data_dir: Path, listen: str | None = None, names: tuple[str, ...] = ()) -> tuple[Layout, ClusterSettings]:
    """Return the cluster's saved settings, overridden by this command's flags."""
    layout = Layout(data_dir.absolute()).create()
    require_restore_finished(layout)
    settings = load_settings(layout) or ClusterSettings()
    if listen:
        host, port = _host_port(listen)
        settings = msgspec.structs.replace(settings, host=host, port=port)
    return layout, msgspec.structs.replace(settings, server_names=names or settings.server_names)


def _with_stores_ranges(
    layout: Layout, settings: ClusterSettings, store: str, cluster_cidr: str | None, service_cidr: str | None
) -> ClusterSettings:
    """Return ``settings`` with the ranges of the cluster in an external store; a new one gets those of the flags."""
    store = store or settings.store
    if not (cluster_cidr or service_cidr) and (settings.ha or not store):  # 'join' has saved a member's ranges
        return settings
    if not store:
        raise click.UsageError("--cluster-cidr and --service-cidr need --store; otherwise give them to 'sextant up'")
    from sextant._cluster.wiring.ranges import with_ranges
    from sextant._cluster.wiring.stored_ranges import Ranges, ranges_for

    ranged = with_ranges(layout, msgspec.structs.replace(settings, store=store), cluster_cidr, service_cidr)
    # saved settings may be those of a machine that was started with another range than its cluster's
    service_cidr = ranges_for(layout, store, Ranges(None, service_cidr)).service_cidr or ranged.service_cidr
    return msgspec.structs.replace(ranged, store=settings.store, service_cidr=service_cidr)


def _host_port(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    if not host or not port.isdigit() or int(port) > 65535:
        raise click.BadParameter(f"{text!r} is not HOST:PORT", param_hint="--listen")
    return host.strip("[]"), int(port)


run.add_command(run_console)
