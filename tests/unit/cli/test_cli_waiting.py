"""When the wait for a starting cluster gives up."""

from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision import waiting
from sextant._cluster.supervision.process_status import ProcessState, save_states
from sextant._cluster.supervision.readiness import BrokenServerError, NeverReadyError, NotReadyError


async def test_connections_that_earlier_processes_dropped_do_not_count_against_the_next(tmp_path, monkeypatch):
    async def hang_up(*_arguments):
        raise BrokenServerError("connection reset")

    layout, now = Layout(tmp_path).create(), 0.0
    monkeypatch.setattr(waiting, "check_cluster", hang_up)
    monkeypatch.setattr(waiting, "SystemClock", lambda: SimpleNamespace(monotonic=lambda: now))
    watch = waiting._Watch(layout, ClusterSettings(), lambda: None, waiting.Progress())
    for restarts, verdict in ((0, BrokenServerError), (1, BrokenServerError), (1, NeverReadyError)):
        now += waiting.BROKEN_SECONDS + 1
        save_states(layout.parts_file, [ProcessState("control-plane", restarts=restarts)])
        with pytest.raises(verdict):
            await watch.check(0.0)


async def test_a_first_start_does_not_advise_to_start_a_cluster(tmp_path):
    watch = waiting._Watch(Layout(tmp_path).create(), ClusterSettings(), lambda: None, waiting.Progress())
    with pytest.raises(NotReadyError, match=r"^the control plane has not written \S+ yet$"):
        await watch.check(0.0)
