"""The first start of a stopped cluster on a new build, which goes back to the last good one if it fails.

The supervisor judges it, not a worker with a deadline: after a power cut, a machine may wait long for the others.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, supervisor_pid
from sextant._cluster.supervision import upgrade_journal
from sextant._cluster.supervision.process_status import HOPELESS_FAILURES, load_states
from sextant._cluster.supervision.running_code import runs_other_code
from sextant._cluster.supervision.upgrade_journal import Phase
from sextant._cluster.systems import essential
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.fingerprints import code_fingerprint

_POLL_SECONDS = 0.5
_RETURN_SECONDS = 300.0

logger = logging.getLogger("sextant.supervisor")


async def judge(
    layout: Layout, settings: ClusterSettings, has_started: asyncio.Event, pause: Callable[[], None], clock: Clock
) -> None:
    """End the trial, if there is one. After ``pause``, the supervisor becomes the old build."""
    try:
        while _own_phase(layout) is Phase.TRIAL:
            if has_started.is_set():
                upgrade_journal.advance(layout, Phase.TRIAL, Phase.DONE)
                return
            with contextlib.suppress(TimeoutError):
                async with timeout(clock, _POLL_SECONDS):
                    await has_started.wait()
            if not has_started.is_set() and (reason := _failure(layout, settings)):
                logger.error("the first start on this build has failed: %s", reason)
                upgrade_journal.add_reason(layout, reason)
                upgrade_journal.advance(layout, Phase.TRIAL, Phase.RETURNED)
                pause()
    except OSError as error:
        logger.warning("the outcome of this build's first start is not recorded: %s", error)


def has_gone_back(layout: Layout) -> bool:
    """Whether the journal has given up this process's build for another."""
    return _own_phase(layout) is Phase.RETURNED


def wait_for_return(layout: Layout, settings: ClusterSettings) -> bool:
    """After a failed start, return whether the supervisor goes back, once it has become the old build."""
    is_failing = _own_phase(layout) is Phase.TRIAL and _failure(layout, settings)
    if not (is_failing or has_gone_back(layout)):
        return False
    for _ in range(int(_RETURN_SECONDS / _POLL_SECONDS)):
        if runs_other_code(layout) or supervisor_pid(layout) is None or _own_phase(layout) is Phase.DONE:
            break
        time.sleep(_POLL_SECONDS)
    return runs_other_code(layout)


def _own_phase(layout: Layout) -> Phase | None:
    """Return the phase of the change from another build to this process's, if that was the last."""
    journal = upgrade_journal.read_if_valid(layout)
    if journal and journal.plan.old.fingerprint != journal.plan.new.fingerprint == code_fingerprint():
        return journal.phase
    return None


def _failure(layout: Layout, settings: ClusterSettings) -> str:
    for state in load_states(layout.parts_file):
        if state.restarts >= HOPELESS_FAILURES and state.name in essential(settings):
            return f"{state.name} {state.reason or 'keeps ending'}"
    return ""
