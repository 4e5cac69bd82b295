"""How the node runs Docker's health check."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.lifecycle.prober import ProbeManager
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, State
from tests.unit.dev.test_dev_compose_meaning import objects_of, options_of

CHECK = "healthcheck: {test: x, retries: 1}"


@pytest.mark.parametrize(
    ("result", "is_ready"), [((b"", 0), True), ((b"", 1), False), (CRIError("UNKNOWN", "no x"), False)]
)
async def test_a_check_that_has_used_up_its_retries_ends_the_start_and_kills_nothing(tmp_path, result, is_ready):
    services = f"db: {{image: x, {CHECK}}}, web: {{image: x, depends_on: {{db: {{condition: service_healthy}}}}}}"
    pod = objects_of(options_of(tmp_path, services))["deployment/db"]["spec"]["template"]
    pod["spec"]["containers"][0]["startupProbe"]["periodSeconds"] = 0.01
    runtime = RuntimePodStatus((), {"db": (Container("id", "db", 0, State.RUNNING, "box", started_at=1),)})
    cri, changed = SimpleNamespace(exec_sync=AsyncMock(side_effect=[result] * 9)), asyncio.Event()
    probes = ProbeManager(cri, SystemClock(), changed.set, lambda *_: None)
    assert probes.results(pod, runtime, "").awaiting_startup
    await changed.wait()
    results = probes.results(pod, runtime, "")
    await probes.stop()
    assert (results.awaiting_startup, results.failed_liveness, not results.not_ready) == (set(), set(), is_ready)
