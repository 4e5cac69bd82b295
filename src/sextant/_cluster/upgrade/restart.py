"""Restarting a running cluster's systems, with other settings or to read their files again. Pods keep running.

The supervisor pauses while the settings are exchanged, and goes on as soon as this process lets go of its lock. So a
command that is killed leaves a running cluster, with the old settings or the new ones.
"""

import contextlib

from msgspec.structs import replace

from sextant._cluster import outbound
from sextant._cluster.bundled.parts import POD_NETWORK
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings, supervisor_pid
from sextant._cluster.shutdown import stop_containers
from sextant._cluster.supervision import preflight
from sextant._cluster.supervision.node_setup import set_up
from sextant._cluster.supervision.orphans import STOP_SECONDS, stop_leftovers, stop_process
from sextant._cluster.supervision.pausing import paused
from sextant._cluster.supervision.process_status import load_states
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._cluster.supervision.startup import wait_for_running
from sextant._cluster.supervision.upgrade_worker import without_worker
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.reporting import CommandError, report_progress, report_warning


def adopt_settings(layout: Layout, settings: ClusterSettings) -> ClusterSettings:
    """Save the settings of the next start and set up its nodes, while no system runs. Return what was saved."""
    settings = replace(settings, displaced=())
    settings = replace(settings, displaced=tuple(preflight.without_taken_ports(settings)))
    if settings.node:  # volumes are bound to the name: it outlasts a renamed host, and goes into backups
        settings = replace(settings, node_name=settings.effective_node_name)
    save_settings(layout, settings)
    set_up(layout, settings, stop_containers)
    return settings


def change_that_ends_pods(running: ClusterSettings, wanted: ClusterSettings) -> str:
    """Return the flag whose change would end or orphan the running pods, or ""."""
    changes = {
        "--store": wanted.store != running.store,
        "--disable": running.node and (POD_NETWORK in wanted.disabled) != (POD_NETWORK in running.disabled),
        "--nodes": wanted.nodes < running.nodes,
        "--without": running.node and not wanted.node,
        "--node-name": running.node and wanted.effective_node_name != running.effective_node_name,
    }
    return next((flag for flag, is_changed in changes.items() if is_changed), "")


def restart_systems(layout: Layout, running: ClusterSettings, wanted: ClusterSettings) -> int:
    """Restart the systems with ``wanted``, or with ``running`` again if that fails. Return the exit code."""
    from sextant._cluster.upgrade.checks import require_other_members
    from sextant._cluster.upgrade.standby_dns import standby_dns

    with without_worker(layout), contextlib.ExitStack() as stack:
        require_other_members(layout, running)
        try:
            stack.enter_context(standby_dns(layout, running))
        except SextantError as error:  # a restart may be what mends the cluster
            report_warning(str(error))
        report_progress("restarting the systems; pods keep running")
        variables = _saved_variables(layout)
        outbound.save(layout)
        if _start_with(layout, wanted):
            return exit_codes.OK
        if replace(wanted, displaced=running.displaced) != running or _saved_variables(layout) != variables:
            report_progress("going back to the previous settings")
            _put_back_variables(layout, variables)
            _start_with(layout, running)
        return exit_codes.FAILURE


def _saved_variables(layout: Layout) -> bytes | None:
    file = layout.root / outbound.FILE_NAME
    return file.read_bytes() if file.exists() else None


def _put_back_variables(layout: Layout, saved: bytes | None) -> None:
    file = layout.root / outbound.FILE_NAME
    if saved is None:
        file.unlink(missing_ok=True)
    else:
        write_if_changed(file, saved)


def _start_with(layout: Layout, settings: ClusterSettings) -> bool:
    try:
        with locked(layout), paused(layout):
            preflight.require_ports(settings, layout)
            settings = adopt_settings(layout, settings)
    except (SextantError, CommandError, OSError) as error:
        report_progress(f"error: {error}")
        return False
    return wait_for_running(layout, settings) == exit_codes.OK


def stop_systems(layout: Layout) -> None:
    """Stop the supervisor and its systems, but no pod."""
    with locked(layout):  # not in the middle of a snapshot or a restore
        if pid := supervisor_pid(layout):
            stop_process(pid, STOP_SECONDS * (len(load_states(layout.parts_file)) + 1))
        stop_leftovers(layout)
