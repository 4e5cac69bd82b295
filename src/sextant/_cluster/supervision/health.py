"""Whether a running cluster is ready, and why not: the verdict of ``sextant status``, which systemd gets too."""

import asyncio
import logging

from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import running_node_names
from sextant._cluster.sdnotify import Notifier, status_line
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision import readiness
from sextant._cluster.supervision.process_status import Phase, load_states, missing_systems
from sextant._cluster.supervision.reserve import is_full
from sextant._cluster.systems import NODE_LISTENERS
from sextant._cluster.wiring.validity import validity_problem
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.linux.processes import is_stopped

logger = logging.getLogger("sextant.cluster.supervision.health")

STALE_SECONDS = 40.0
ANSWER_SECONDS = 20.0
REPORT_SECONDS = 15.0


async def examine(layout: Layout, settings: ClusterSettings) -> tuple[str, str]:
    """Return why the running cluster is not ready, and why its Services were not tested; "" for no reason.

    Processes are checked first, since a Node's status stays Ready for a while after its agent dies.
    """
    if problem := _local_problem(layout):
        return problem, ""
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            await readiness.check_cluster(layout, settings, SystemClock().now() - STALE_SECONDS)
            if not settings.node:
                return "", ""
            untested = []
            for name in running_node_names(layout, settings):
                await readiness.check_pods_can_start(layout, name)
                untested.append(await readiness.check_service_network(layout, name))
            return "", next(filter(None, untested), "")
    except TimeoutError:
        return f"the API server does not answer within {ANSWER_SECONDS:.0f} s", ""
    except readiness.NotReadyError as error:
        return str(error), ""


async def report_to_service_manager(
    layout: Layout, settings: ClusterSettings, notifier: Notifier, has_started: asyncio.Event, clock: Clock
) -> None:
    """Send ``READY=1`` with the verdict once the processes have started, and then each change of the verdict.

    ``READY=1`` means only that start-up is finished, and cannot be taken back. Without it the boot would wait for a
    mended firewall, and systemd would neither run the watchdog nor, at a stop, ``sextant down``.
    """
    if not notifier.has_manager:
        return
    notifier.send(status_line("starting"))
    await has_started.wait()
    reported = await _summary(layout, settings)
    notifier.send(f"READY=1\n{status_line(reported)}")
    async for attempt in every(REPORT_SECONDS, "status for the service manager", clock, logger):
        with attempt:
            if (summary := await _summary(layout, settings)) != reported:
                notifier.send(status_line(reported := summary))


async def _summary(layout: Layout, settings: ClusterSettings) -> str:
    try:
        reason, untested = await examine(layout, settings)
        notes = (*missing_systems(layout.parts_file).values(), untested)
    except Exception as error:  # noqa: BLE001 - a damaged kubeconfig, say, must not end the supervisor
        return f"unknown: {one_sentence(error)}"
    return "; ".join(filter(None, (f"not ready: {reason}" if reason else "ready", *notes)))


def _local_problem(layout: Layout) -> str:
    """Return what is wrong with the disk, the clock or a process that the cluster needs, or ""."""
    if is_full(layout.root):
        return f"the disk of {layout.root} is full: changes are refused until something there is deleted"
    if problem := validity_problem(layout, SystemClock().now()):
        return problem
    for state in load_states(layout.parts_file):
        if state.is_missing and state.name != NODE_LISTENERS:  # the node starts without them, but has no DNS
            continue
        if state.phase is not Phase.READY:
            return f"{state.name} is {state.phase.value}{': ' if state.reason else ''}{state.reason}"
        if is_stopped(state.pid):
            return f"{state.name} (process {state.pid}) has been stopped by a signal; the supervisor will restart it"
    return ""
