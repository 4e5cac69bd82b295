"""``sextant status``: report the cluster's readiness."""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.layout import Layout
from sextant._cluster.optional_files import ignored_files
from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._cluster.supervision.handover import upgrade_notice
from sextant._cluster.supervision.health import ANSWER_SECONDS, STALE_SECONDS, examine
from sextant._cluster.supervision.host_checks import warn_of_host_conflicts
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._cluster.supervision.orphans import leftovers
from sextant._cluster.supervision.process_status import load_states, missing_systems
from sextant._cluster.supervision.reserve import FULL_BYTES
from sextant._cluster.supervision.running_code import warn_of_other_code
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.reporting import Reporter, report_warning, reporting_to
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.conventions.no_cluster import no_cluster
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.output import show
from sextant._tools.cli.tables import format_table

if TYPE_CHECKING:
    from sextant._tools.cli.control_planes import ControlPlanes

__all__ = ["ANSWER_SECONDS", "FULL_BYTES", "STALE_SECONDS", "status"]


@dataclass(slots=True)
class _Status:
    """What was found out about a cluster."""

    state: str
    """One of absent, stopped, unsupervised and running."""
    reason: str
    """Why the cluster is not ready; "" if it is."""
    notes: list[str] = field(default_factory=list)
    supervisor: int | None = None
    control_planes: ControlPlanes | None = None

    @property
    def has_processes(self) -> bool:
        return self.state in ("unsupervised", "running")


class _Warnings(Reporter):
    """Prints warnings, and keeps them for the document."""

    def __init__(self) -> None:
        self.texts: list[str] = []

    def warning(self, text: str) -> None:
        self.texts.append(text)
        show(f"warning: {text}", err=True)


@click.command()
@data_dir_option
@output_option(
    "wide", "short", default=None, text="The output format; wide lists the processes.  [default: wide on a terminal]"
)
def status(data_dir: Path, output: str | None) -> int:
    """Show whether the cluster is ready. Exits with 0 if it is, else 1.

    \b
    Examples:
      sextant status
      sextant status -o json
      until sextant status; do sleep 1; done
    """
    layout = Layout(data_dir.absolute())
    settings = load_settings(layout)
    warnings = _Warnings()
    with reporting_to(warnings):
        found = _examine(layout, settings) if settings else _Status("absent", no_cluster(layout))
        if output not in DOCUMENT_FORMATS:
            is_wide = output == "wide" or (output is None and sys.stdout.isatty())
            _print_text(layout, settings, found, is_wide=is_wide)
        if settings and found.state == "running":
            _warn_of_running(layout, settings, is_ready=not found.reason)
    if output in DOCUMENT_FORMATS:
        print_document(output, _as_document(layout, settings, found, warnings.texts))
    return exit_codes.FAILURE if found.reason else exit_codes.OK


def _examine(layout: Layout, settings: ClusterSettings) -> _Status:
    if notice := upgrade_notice(layout):
        report_warning(notice)
    if settings.ha:
        _warn_of_set_aside(layout)
    pid = supervisor_pid(layout)
    orphans = leftovers(layout)
    if pid is None and not orphans:
        found = _Status("stopped", _why_stopped(layout, settings))
        if has_running_pods(layout):
            found.notes.append(f"its containers still run: '{to_type('down', layout=layout)}' stops them")
        return found
    warn_of_other_code(layout)
    if orphans:
        up = to_type("up", "--detach", layout=layout)
        names = ", ".join(f"{state.name} (process {state.pid})" for state in orphans)
        reason = f"the supervisor has ended, and nobody looks after {names}: '{up}' does again"
        return _Status("unsupervised", reason, supervisor=pid)
    return _examine_running(layout, settings, pid)


def _examine_running(layout: Layout, settings: ClusterSettings, supervisor: int | None) -> _Status:
    control_planes = None
    if settings.ha:
        from sextant._tools.cli.control_planes import survey_control_planes

        control_planes = survey_control_planes(layout)
    if control_planes and not control_planes.report.has_quorum:
        reason, untested = _why_no_quorum(layout), ""
    else:
        reason, untested = _readiness(layout)
    notes = list(filter(None, (*missing_systems(layout.parts_file).values(), untested)))
    notes += [
        f"{name} is missing: another program had its port when the cluster started" for name in settings.displaced
    ]
    if settings.disabled:
        notes.append(f"disabled: {', '.join(settings.disabled)}")
    if settings.node and os.geteuid() != 0:
        from sextant._cluster.rootless.limits import node_controllers, unenforced

        losses = ("no route to pod IPs or cluster IPs", unenforced(node_controllers(layout)))
        notes.append(f"the node is rootless: {'; '.join(filter(None, losses))}")
    return _Status("running", reason or _why_isolated(layout), notes, supervisor, control_planes)


def _print_text(layout: Layout, settings: ClusterSettings | None, found: _Status, *, is_wide: bool) -> None:
    if is_wide and found.has_processes:
        click.echo(parts_table(layout, found.supervisor) + "\n")
    if found.control_planes:
        click.echo(found.control_planes.text() + "\n")
    show(f"ready: {settings.server_url}" if settings and not found.reason else f"not ready: {found.reason}")
    for note in found.notes:
        show(note)


def _as_document(
    layout: Layout, settings: ClusterSettings | None, found: _Status, warnings: list[str]
) -> dict[str, object]:
    return {
        "ready": not found.reason,
        "state": found.state,
        "reason": found.reason,
        "server": settings.server_url if settings else None,
        "dataDir": str(layout.root),
        "kubeconfig": str(layout.kubeconfig) if layout.kubeconfig.exists() else None,
        "parts": _parts(layout, found.supervisor) if found.has_processes else [],
        "controlPlanes": found.control_planes.document() if found.control_planes else None,
        "notes": found.notes,
        "warnings": warnings,
    }


def _warn_of_running(layout: Layout, settings: ClusterSettings, *, is_ready: bool) -> None:
    for line in ignored_files(layout).values():
        report_warning(line)
    _warn_of_volumes(layout)
    if settings.node and settings.has_docker_engine:
        _warn_of_containers(layout)
    if is_ready:
        _warn_of_missing_node(settings)
        _warn_of_objects(layout, settings)
    _warn_of_backups(layout)
    _warn_of_site_folders(layout, settings)
    warn_of_host_conflicts(layout, settings)


def _why_isolated(layout: Layout) -> str:
    if not layout.keeper_lock.exists():
        return ""
    from sextant._cluster.rootless.uplink import lost_uplink

    return ": ".join(lost_uplink(layout) or ())


def _warn_of_set_aside(layout: Layout) -> None:
    from sextant._cluster.ha.set_aside import set_aside_notices

    for notice in set_aside_notices(layout):
        report_warning(notice)


def _warn_of_missing_node(settings: ClusterSettings) -> None:
    from sextant._cluster.systems import NODE

    if not settings.node and NODE not in settings.without:
        report_warning(f"this machine has no node, so no pod runs here: '{to_type('doctor')}' says why")


def _warn_of_objects(layout: Layout, settings: ClusterSettings) -> None:
    import asyncio

    from sextant._cluster.supervision.object_warnings import object_warnings

    for problem in asyncio.run(object_warnings(layout, settings)):
        report_warning(problem)


def _warn_of_containers(layout: Layout) -> None:
    import asyncio

    from sextant._cluster.supervision.object_warnings import container_warnings

    for problem in asyncio.run(container_warnings(layout)):
        report_warning(problem)


def _warn_of_volumes(layout: Layout) -> None:
    from sextant._cluster.stores import volume_warnings

    for problem in volume_warnings(layout):
        report_warning(problem)


def _warn_of_backups(layout: Layout) -> None:
    from sextant._cluster.supervision.backup_warnings import backup_warnings

    for problem in backup_warnings(layout):
        report_warning(problem)


def _warn_of_site_folders(layout: Layout, settings: ClusterSettings) -> None:
    from sextant._cluster.site_folder.folders import site_problems
    from sextant._cluster.systems import CONTROL_PLANE, NODE, chosen

    running = {system.name for system in chosen(settings)}
    for problem in site_problems(layout, has_control_plane=CONTROL_PLANE in running, has_node=NODE in running):
        report_warning(problem)


def _why_stopped(layout: Layout, settings: ClusterSettings) -> str:
    if settings.ha:
        from sextant._cluster.ha.member import load_member

        if (member := load_member(layout)) and member.phase == "removed":
            return f"this machine was removed from its cluster: join again, or run {forget_advice(layout)}"
        if member and member.phase == "joining" and not member.peers:
            return "this machine has not finished joining: repeat the 'join' command"
    return f"the cluster is stopped: start it with '{to_type('up', layout=layout)}'"


def _why_no_quorum(layout: Layout) -> str:
    """Return why a cluster without a quorum takes no writes."""
    import asyncio

    from sextant._cluster.ha.following import FOLLOWING, fencing_peer, is_following
    from sextant._cluster.ha.member import require_member
    from sextant._cluster.ha.member_lifecycle import why_left_behind

    if asyncio.run(is_following(layout)):
        return FOLLOWING
    if advice := asyncio.run(why_left_behind(layout)):
        return advice
    reset = to_type("member", "reset", layout=layout)
    member = require_member(layout)
    if restoring := asyncio.run(fencing_peer(layout, member, member.address)):
        return f"{restoring} has stopped all writes for a restore: wait, or start it; if it is lost, use '{reset}'"
    return f"etcd has no quorum: start the other control planes; if they are lost, use '{reset}'"


def _readiness(layout: Layout) -> tuple[str, str]:
    """Return why the running cluster is not ready, and why its Services were not tested; "" for no reason."""
    from sextant._cluster.serve import run_loop

    settings = load_settings(layout)
    assert settings is not None, "asked only of a cluster that was started"
    verdict = "", ""

    async def check() -> int:
        nonlocal verdict
        verdict = await examine(layout, settings)
        return exit_codes.OK

    run_loop(check())
    return verdict


def _parts(layout: Layout, supervisor: int | None) -> list[dict[str, Any]]:
    own_state = "running" if supervisor else "ended"
    parts = [{"name": "supervisor", "pid": supervisor, "state": own_state, "restarts": 0, "reason": ""}]
    return parts + [
        {
            "name": state.name,
            "pid": state.pid or None,
            "state": state.phase.value,
            "restarts": state.restarts,
            "reason": state.reason,
        }
        for state in load_states(layout.parts_file)
    ]


def parts_table(layout: Layout, supervisor: int | None) -> str:
    """Return a table of the cluster's processes and their states."""
    rows = [
        [part["name"], str(part["pid"] or "-"), part["state"], str(part["restarts"]), part["reason"][:100]]
        for part in _parts(layout, supervisor)
    ]
    return format_table(["PART", "PID", "STATE", "RESTARTS", "REASON"], rows)
