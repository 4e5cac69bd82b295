"""A forced rollback stops the containers of Docker's engine, which the earlier release would not see."""

from types import SimpleNamespace

import pytest

from sextant.cluster.layout import Layout
from sextant.cluster.upgrade import _engine_leftovers
from sextant.foundation.clock import SystemClock
from sextant.foundation.errors import SextantError


def test_a_container_that_cannot_be_stopped_leaves_no_other_running(tmp_path, monkeypatch):
    containers = [SimpleNamespace(id=name, name=name, state=SimpleNamespace(is_running=True)) for name in ("job", "db")]
    stopped = []

    async def call_engine(_socket, _method, path):
        if path == "/containers/job/stop":
            raise SextantError("No such container: job")
        await SystemClock().sleep(0.05)
        stopped.append(path)

    monkeypatch.setattr(_engine_leftovers, "_recorded_containers", lambda _: containers)
    monkeypatch.setattr(_engine_leftovers, "call_engine", call_engine)
    with pytest.raises(SextantError, match=r"containers may still run.*No such container: job"):
        _engine_leftovers.stop_containers(Layout(tmp_path))
    assert stopped == ["/containers/db/stop"]
