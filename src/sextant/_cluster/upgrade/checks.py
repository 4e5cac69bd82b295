"""The checks of an upgrade: before anything is stopped, and after the new code has started."""

import asyncio
import os
from collections.abc import Collection
from pathlib import Path

from sextant._cluster.ha.programs import find_etcd
from sextant._cluster.ha.report import Report, survey
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.stores import require_stores
from sextant._cluster.supervision import preflight
from sextant._cluster.supervision.health import examine
from sextant._cluster.supervision.node_setup import require_nodes
from sextant._cluster.supervision.process_status import Phase, load_states, missing_systems
from sextant._cluster.supervision.running_code import runs_other_code
from sextant._cluster.systems import chosen
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError

SETTLE_SECONDS = 30.0
"""How long a cluster that has started may take to pass the checks of ``sextant status``."""


def require_same_place(pid: int) -> None:
    """Raise if a supervisor started from here would be another user's, or in another network, than ``pid``."""
    if not (process := Path(f"/proc/{pid}")).exists():
        return
    if (owner := process.stat().st_uid) != os.geteuid():
        raise SextantError(f"the cluster runs as user {owner}: run this command as that user")
    if not (process / "ns/net").samefile("/proc/self/ns/net"):
        raise SextantError(f"the cluster runs in another network namespace: use 'nsenter --net --target {pid}'")


def require_startable(layout: Layout, settings: ClusterSettings) -> None:
    """Raise if the installed code refuses the cluster's configuration, or lacks a library or a program."""
    require_stores(layout, [system.name for system in chosen(settings)])
    preflight.require_valid_files(layout, settings)
    preflight.require_extras(settings)
    preflight.require_node(settings, layout)
    require_nodes(layout, settings, is_asked=False)
    if settings.node and not preflight.can_run_node():
        raise SextantError("the cluster would start again without its node")
    if settings.ha:
        find_etcd()


def require_other_members(layout: Layout, settings: ClusterSettings) -> None:
    """Raise if another control plane is down, as during its own upgrade, and etcd cannot spare this one too."""
    if settings.ha and endangers_quorum(report := asyncio.run(survey(layout)), settings.advertise_address):
        raise SextantError(f"another control plane is down, so etcd cannot spare this one; {report.summary}")


def endangers_quorum(report: Report, address: str) -> bool:
    """Whether the member at ``address`` should wait for another. With one or two members, waiting gains nothing."""
    others = Report([(peer, status) for peer, status in report.members if peer.address != address])
    return others.healthy < min(report.needed, others.voters)


def ready_systems(layout: Layout) -> set[str]:
    return {state.name for state in load_states(layout.parts_file) if state.phase is Phase.READY}


async def require_upgraded(layout: Layout, expected: Collection[str]) -> None:
    """Raise unless the cluster is ready on the installed code, with all the ``expected`` systems."""
    if runs_other_code(layout):
        raise SextantError("something has started the cluster from another installation")
    await require_ready(layout, expected)


async def require_ready(layout: Layout, expected: Collection[str]) -> None:
    """Raise unless the cluster is ready, with all the ``expected`` systems."""
    settings, clock = load_settings(layout) or ClusterSettings(), SystemClock()
    deadline = clock.monotonic() + SETTLE_SECONDS
    while True:
        reason, _ = await examine(layout, settings)
        for name in sorted(set(expected) - ready_systems(layout)):
            if missing := missing_systems(layout.parts_file).get(name):
                raise SextantError(missing)
            reason = reason or f"{name} was ready before, and is not now"
        if not reason:
            return
        if clock.monotonic() > deadline:
            raise SextantError(reason)
        await clock.sleep(1)
