"""``sextant up``: the whole cluster on this machine."""

import sys
from pathlib import Path
from typing import Any

import click
import msgspec

from sextant._cluster.bundled.parts import PARTS, canonical_names
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import MAX_NODES, require_cluster_directory
from sextant._cluster.settings import (
    CLUSTER_CIDR,
    DEFAULT_PORT,
    SERVICE_CIDR,
    ClusterSettings,
    load_settings,
    require_restore_finished,
    supervisor_pid,
)
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.kubernetes_version import kubernetes_version_option
from sextant._tools.cli.linux_only import is_linux, way_to_linux
from sextant._tools.cli.nodeaddress import checked_address, checked_mtu, checked_range, publish_option
from sextant._tools.cli.runoptions import checked_store

_PORT = click.IntRange(1, 65535)


class SystemNames(click.ParamType[tuple[str, ...]]):
    """An option type for a comma-separated list of system names."""

    name = "name,..."

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, ...]:
        from sextant._cluster.systems import systems

        names = tuple(name.strip() for name in value.split(",") if name.strip())
        known = [system.name for system in systems()]
        if strange := [name for name in names if name not in known]:
            self.fail(f"there is no system {strange[0]!r} (valid values: {', '.join(known)})", param, ctx)
        return names


def _joined(
    _context: click.Context, _option: click.Parameter, given: tuple[tuple[str, ...], ...]
) -> tuple[str, ...] | None:
    """Concatenate the values of a repeated list option. Return None if it was not given."""
    return tuple(name for names in given for name in names) if given else None


SYSTEM_LIST: dict[str, Any] = {"type": SystemNames(), "metavar": "NAME,...", "multiple": True, "callback": _joined}


def _part_names(_context: click.Context, _option: click.Parameter, given: tuple[str, ...]) -> tuple[str, ...] | None:
    """Return the bundled parts in the values of a repeated list option. Return None if it was not given."""
    try:
        return canonical_names(",".join(given).split(",")) if given else None
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


@click.command()
@data_dir_option
@click.option(
    "--port", type=_PORT, help=f"The API server's port on 127.0.0.1.  [default: the last one, else {DEFAULT_PORT}]"
)
@click.option("--kubelet-port", type=_PORT, help="The kubelet API's port.  [default: the last one, else 10250]")
@click.option("--node-name", help="The node's name.  [default: the last one, else the host's name]")
@click.option(
    "--node-ip",
    callback=checked_address,
    help="The node's InternalIP. [default: the last one, else its address on the pod bridge]",
)
@click.option(
    "--advertise-address",
    callback=checked_address,
    help="Also serve the API at this address, for other nodes to join; '' disables it, except with --ha. "
    "[default: the last one]",
)
@publish_option
@click.option(
    "--cluster-cidr",
    metavar="CIDR",
    callback=checked_range,
    help=f"A new cluster's range for the pods of all nodes.  [default: {CLUSTER_CIDR}, or, without --store, one "
    "that overlaps no route]",
)
@click.option(
    "--service-cidr",
    metavar="CIDR",
    callback=checked_range,
    help=f"A new cluster's range for Services.  [default: {SERVICE_CIDR}, or, without --store, one that overlaps no "
    "route]",
)
@kubernetes_version_option
@click.option(
    "--mtu",
    type=int,
    callback=checked_mtu,
    help="The MTU of new pods; 0 picks one that fits the uplink, up to 1500.  [default: the last one, else 0]",
)
@click.option(
    "--max-pods",
    type=click.IntRange(0),
    help="How many pods each node may run; 0 takes maxPods of kubelet.yaml, or 110.  [default: the last one, else 0]",
)
@click.option(
    "--store",
    metavar="etcd://HOST:PORT,...",
    callback=checked_store,
    help="An etcd cluster to keep the state in; '' is the embedded store.  [default: the last one, else embedded]",
)
@click.option(
    "--ha",
    is_flag=True,
    help="Keep the state in an etcd member on this machine, so that more control planes can join. Converts a "
    "cluster that has the embedded store, also a running one.",
)
@click.option(
    "--nodes",
    type=click.IntRange(1, MAX_NODES),
    help="How many nodes to run on this machine; they share its images.  [default: the last number, else 1]",
)
@click.option("--only", **SYSTEM_LIST, help="Start only these systems and their dependencies; overrides --without.")
@click.option(
    "--with", "added", **SYSTEM_LIST, help="Start these systems too, such as registry or node; adds to the saved ones."
)
@click.option(
    "--without",
    **SYSTEM_LIST,
    help="Do not start these systems, such as node; adds to the saved ones. --with undoes it.",
)
@click.option(
    "--disable",
    "disabled",
    metavar="NAME,...",
    multiple=True,
    callback=_part_names,
    help=f"Turn off these bundled parts; adds to the saved ones: {', '.join(part.name for part in PARTS)}.",
)
@click.option(
    "--enable", "enabled", metavar="NAME,...", multiple=True, callback=_part_names, help="Turn these parts on again."
)
@click.option(
    "--allow-user",
    "allowed_users",
    metavar="NAME",
    multiple=True,
    help="Let this local user, or 'all', reach the cluster's ports that have no login. Adds to the saved users at "
    "once; '' removes them.",
)
@click.option("-d", "--detach", is_flag=True, help="Return when the cluster is ready and leave it running.")
@click.option("--restart", is_flag=True, help="Apply flags and edited files to a running cluster. Pods keep running.")
@click.option(
    "--install",
    is_flag=True,
    help="Install missing system programs first (Debian-like systems, as root).",
)
@yes_option
@click.option("--supervise", is_flag=True, hidden=True, help="Internal: run the supervisor for 'up --detach'.")
def up(data_dir: Path, detach: bool, install: bool, supervise: bool, ha: bool = False, **choices: Any) -> int:
    """Start the cluster on this machine. Settings default to those of the previous start.

    A running cluster takes other settings with --restart, which adding a system or a node implies.

    \b
    Examples:
      sextant up                            run in the foreground; Ctrl-C stops it, containers go on
      sextant up --detach                   start it and return when it is ready
      sextant up --detach --without node    without a node, so no container runs
      sextant up --detach --nodes 3         three nodes on this machine
      sextant up --data-dir ./c --port 7443 --without node   a second cluster, apart from the first
      sextant up --detach --ha --advertise-address 192.0.2.1   the first of several control planes
    """
    from sextant._cluster.allowed_users import allow_users
    from sextant._cluster.supervision import startup
    from sextant._cluster.supervision.handover import follow_journal, require_no_older_leftovers
    from sextant._tools.cli.commands.snapshot import finish_interrupted
    from sextant._tools.cli.tools import OWN_NAMES

    if not is_linux():
        click.echo(f"warning: containers need Linux: for a node, run this in {way_to_linux()}", err=True)
    layout = Layout(data_dir.absolute())
    is_restart = choices.pop("restart", False)
    yes = choices.pop("yes", False)
    allowed_users = choices.pop("allowed_users", ())
    if supervise and not layout.restore_journal.exists():
        startup.require_settings(layout)
    require_no_older_leftovers(layout)
    is_typed = "up" in sys.argv[1:] and Path(sys.argv[0]).name in OWN_NAMES
    if is_typed and not supervise:  # a program that calls this is not replaced
        follow_journal(layout)
    layout.create()
    finish_interrupted(layout)
    require_restore_finished(layout)
    if supervise:
        return startup.supervise(layout, load_settings(layout) or ClusterSettings())
    last = load_settings(layout) or ClusterSettings()
    require_cluster_directory(layout, last)
    allow_users(layout, allowed_users)
    has_etcd = ha or last.ha or (layout.etcd / "member.json").exists()
    if install:
        _install_programs(has_etcd=has_etcd)
    _require_no_lower_version(layout, last, choices.get("kubernetes_version"))
    _tell_idle_choices(choices, has_etcd=has_etcd)
    _prepare_alertmanager(last, choices, install=install)
    is_converting = ha and not last.ha
    if not is_converting and (pid := supervisor_pid(layout)) is not None:
        click.echo(f"the cluster in {layout.root} is running already (process {pid})", err=True)
        return _change_running(layout, choices, has_etcd=has_etcd, is_restart=is_restart)
    settings = _prepare_start(layout, last, choices, has_etcd=has_etcd, is_converting=is_converting, yes=yes)
    return (startup.start_detached if detach else startup.supervise)(layout, settings)


def _install_programs(*, has_etcd: bool) -> None:
    from sextant._cluster.supervision import etcd_preflight, preflight

    preflight.install_programs()
    if has_etcd:
        etcd_preflight.install_etcd()


def _prepare_start(
    layout: Layout, last: ClusterSettings, choices: dict[str, Any], *, has_etcd: bool, is_converting: bool, yes: bool
) -> ClusterSettings:
    """Stop what is in the way of a new supervisor, and return its settings, checked and saved."""
    from sextant._cluster.defaults.config_files import write_default_retention
    from sextant._cluster.shutdown import stop_supervisor
    from sextant._cluster.supervision import preflight
    from sextant._cluster.supervision.host_checks import warn_of_host_conflicts
    from sextant._cluster.supervision.node_setup import require_consent_to_remove
    from sextant._cluster.supervision.orphans import stop_leftovers
    from sextant._cluster.upgrade.restart import adopt_settings

    for part in stop_leftovers(layout):
        click.echo(f"{part.name} had lost its supervisor (process {part.pid}): it is started again", err=True)
    settings = _checked_settings(layout, last, choices, has_etcd=has_etcd)
    require_consent_to_remove(layout, last, settings, yes=yes)
    if is_converting and (pid := supervisor_pid(layout)) is not None:
        click.echo("the cluster's systems are restarted on etcd; its pods keep running", err=True)
        stop_supervisor(layout, pid)
        stop_leftovers(layout)
    preflight.require_ports(settings, layout)
    if has_etcd or not settings.store:  # an external store may hold an existing cluster
        write_default_retention(layout)
    if has_etcd:
        from sextant._cluster.ha.founding import ensure_member

        ensure_member(layout, settings.node_name, settings.advertise_address)
    settings = adopt_settings(layout, settings)
    warn_of_host_conflicts(layout, settings)
    return settings


def _require_no_lower_version(layout: Layout, last: ClusterSettings, version: str | None) -> None:
    """Refuse to lower a cluster's Kubernetes version, since its objects may use what the older API lacks."""
    if version is not None and layout.cluster_file.exists() and version < last.kubernetes_version:
        raise click.ClickException(
            f"--kubernetes-version {version}: this cluster has {last.kubernetes_version}, which cannot be lowered; "
            "start a new one with another --data-dir"
        )


def _tell_idle_choices(choices: dict[str, Any], *, has_etcd: bool) -> None:
    """Warn of the flags that another choice overrides."""
    if choices.get("only") is not None and choices.get("without"):
        click.echo("warning: --without has no effect beside --only", err=True)
    if has_etcd and choices.get("advertise_address") == "":
        click.echo("warning: --advertise-address '' has no effect with --ha: an etcd member needs an address", err=True)


def _prepare_alertmanager(last: ClusterSettings, choices: dict[str, Any], *, install: bool) -> None:
    """Install Alertmanager if asked to, and require it if a flag names it. Otherwise a cluster starts without it."""
    from sextant._cluster.alertmanager.installation import install_alertmanager
    from sextant._cluster.defaults.alertmanager import find_alertmanager
    from sextant._cluster.systems import ALERTMANAGER

    is_named = ALERTMANAGER in (*(choices["added"] or ()), *(choices["only"] or ()))
    if install and (is_named or ALERTMANAGER in last.added):
        install_alertmanager()
    if is_named:
        find_alertmanager()


def _checked_settings(
    layout: Layout, last: ClusterSettings, choices: dict[str, Any], *, has_etcd: bool
) -> ClusterSettings:
    """Return the settings of this start, after the checks that do not need the cluster to be stopped."""
    from sextant._cluster.allowed_users import require_identifiable_users
    from sextant._cluster.store_choice import require_usable_store
    from sextant._cluster.stores import require_stores
    from sextant._cluster.supervision import preflight
    from sextant._cluster.supervision.node_setup import require_nodes
    from sextant._cluster.supervision.pod_limit import require_room_for_pods
    from sextant._cluster.systems import chosen
    from sextant._cluster.wiring.ranges import with_ranges

    preflight.require_room(layout)
    preflight.require_protections(layout)
    settings = settings_for(last, **_without_ranges(choices))
    require_stores(layout, (system.name for system in chosen(settings)))
    if has_etcd:
        from sextant._cluster.ha.options import with_managed_etcd
        from sextant._cluster.supervision.etcd_preflight import require_etcd_ports

        settings = with_managed_etcd(layout, settings, choices["store"])
        if not (last.ha and supervisor_pid(layout)):
            require_etcd_ports(settings)
    else:
        require_usable_store(layout, settings.store)
    preflight.require_extras(settings)
    if any(system.confinement for system in chosen(settings)):  # the others demand credentials
        require_identifiable_users(layout)
    preflight.require_node(settings, layout)
    settings = with_ranges(layout, settings, choices.get("cluster_cidr"), choices.get("service_cidr"))
    require_nodes(layout, settings, is_asked=choices.get("nodes") is not None)
    require_room_for_pods(layout, settings)
    return settings


def _without_ranges(choices: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in choices.items() if name not in ("cluster_cidr", "service_cidr")}


def _change_running(layout: Layout, choices: dict[str, Any], *, has_etcd: bool, is_restart: bool) -> int:
    """Apply the flags to a running cluster, wait until it is ready, and return the exit code."""
    from sextant._cluster.supervision import preflight, startup
    from sextant._cluster.supervision.running_code import runs_other_code, warn_of_other_code
    from sextant._cluster.upgrade.restart import change_that_ends_pods, restart_systems
    from sextant._cluster.wiring.ranges import with_ranges

    warn_of_other_code(layout)
    running = load_settings(layout)
    if running is None or not (is_restart or any(choice is not None for choice in choices.values())):
        return startup.join_running(layout)
    wanted = msgspec.structs.replace(settings_for(running, **_without_ranges(choices)), displaced=running.displaced)
    wanted = with_ranges(layout, wanted, choices.get("cluster_cidr"), choices.get("service_cidr"))
    if wanted == running and not is_restart:
        return startup.join_running(layout)
    if flag := change_that_ends_pods(running, wanted):
        remedy = f"this change of {flag} needs '{to_type('down', layout=layout)}', then this command again"
    elif runs_other_code(layout):
        remedy = f"run '{to_type('upgrade', layout=layout)}', then this command again"
    elif not (is_restart or _implies_restart(running, wanted)):
        remedy = "add --restart to apply the flags; pods keep running"
    else:
        preflight.require_valid_files(layout, wanted)
        return restart_systems(layout, running, _checked_settings(layout, running, choices, has_etcd=has_etcd))
    if is_restart:
        raise click.ClickException(f"nothing is restarted: {remedy}")
    _tell_unmet_choices(running, wanted, remedy)
    return startup.join_running(layout)


def _implies_restart(running: ClusterSettings, wanted: ClusterSettings) -> bool:
    """Whether the change needs no --restart. Scripts give the other flags just to make sure that a cluster runs."""
    adds_system = not set(wanted.added) <= set(running.added)
    return adds_system or wanted.nodes > running.nodes


def _tell_unmet_choices(running: ClusterSettings, wanted: ClusterSettings, remedy: str) -> None:
    """Warn that a running cluster keeps its settings, and raise if a requested system or node is not running."""
    if absent := [name for name in wanted.added if name not in running.added]:
        raise click.ClickException(f"{', '.join(absent)} cannot be added to a running cluster: {remedy}")
    if wanted.nodes != running.nodes:
        raise click.ClickException(f"the running cluster keeps its --nodes {running.nodes}: {remedy}")
    if wanted.kubernetes_version != running.kubernetes_version:
        raise click.ClickException(f"the running cluster keeps Kubernetes {running.kubernetes_version}: {remedy}")
    click.echo(f"warning: a running cluster keeps its settings: {remedy}", err=True)


def settings_for(
    last: ClusterSettings,
    port: int | None,
    kubelet_port: int | None,
    node_name: str | None,
    node_ip: str | None,
    only: tuple[str, ...] | None,
    without: tuple[str, ...] | None,
    added: tuple[str, ...] | None = None,
    advertise_address: str | None = None,
    store: str | None = None,
    mtu: int | None = None,
    disabled: tuple[str, ...] | None = None,
    publish: str | None = None,
    nodes: int | None = None,
    enabled: tuple[str, ...] | None = None,
    kubernetes_version: str | None = None,
    max_pods: int | None = None,
) -> ClusterSettings:
    """Return ``last``, the settings of the previous ``up``, overridden by the flags of this one.

    Each other parameter is a flag's value, or None if the flag was not given.
    """
    from sextant._cluster.supervision.preflight import can_run_node
    from sextant._cluster.systems import NODE, systems

    given = {
        "port": port,
        "kubelet_port": kubelet_port,
        "node_name": node_name,
        "node_ip": node_ip,
        "advertise_address": advertise_address,
        "store": store,
        "mtu": mtu,
        "max_pods": max_pods,
        "nodes": nodes,
        "publish": publish,
        "kubernetes_version": kubernetes_version,
        "disabled": _disabled_parts(last, disabled, enabled),
    }
    changes: dict[str, Any] = {name: value for name, value in given.items() if value is not None}
    if only is not None:
        wanted = {*only, *(needed for system in systems() if system.name in only for needed in system.after)}
        left_out = {system.name for system in systems()} - wanted
    else:
        left_out = _extended(last.without, without, "--without", "--with")
    left_out -= set(added or ())
    optional = {system.name for system in systems() if system.is_optional}
    changes["added"] = tuple(sorted(optional & {*last.added, *(added or ()), *(only or ())} - left_out))
    is_node = NODE not in left_out and can_run_node()
    return msgspec.structs.replace(last, **changes, without=tuple(sorted(left_out)), displaced=(), node=is_node)


def _disabled_parts(
    last: ClusterSettings, disabled: tuple[str, ...] | None, enabled: tuple[str, ...] | None
) -> tuple[str, ...] | None:
    """Return the parts that are off after ``--disable`` and ``--enable``, or None if neither was given."""
    if disabled is None and enabled is None:
        return None
    if last.joined:
        raise click.UsageError(
            "a node that has joined follows its cluster: give --disable and --enable on the control plane"
        )
    if both := sorted(set(disabled or ()) & set(enabled or ())):
        raise click.UsageError(f"--disable and --enable both name {both[0]}")
    return tuple(sorted(_extended(last.disabled, disabled, "--disable", "--enable") - set(enabled or ())))


def _extended(saved: tuple[str, ...], given: tuple[str, ...] | None, flag: str, undoing_flag: str) -> set[str]:
    """Add a flag's names to the saved ones. An empty value, by which a script may mean to clear them, is refused."""
    if given == () and saved:
        raise click.UsageError(f"{flag} '' turns nothing back on: give {undoing_flag} {','.join(saved)}")
    return {*saved, *(given or ())}
