"""How ``depends_on`` ends, in Compose's words, and how the node runs Docker's health check."""

import asyncio
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._compose.workloads.lifecycle import _for_restart
from sextant._project.errors import DevError
from sextant._project.manifests import workloads
from sextant._project.workloads import starting
from sextant.api._projects import services_of
from sextant.foundation.clock import SystemClock
from sextant.node.cri import CRIError
from sextant.node.lifecycle.prober import ProbeManager
from sextant.node.runtime_status import Container, RuntimePodStatus, State
from tests.unit.dev.test_dev_compose_meaning import objects_of, options_of

RUNNING = {"state": {"running": {}}, "started": True}
EXITED = {"state": {"terminated": {"exitCode": 3}}}
CHECK = "healthcheck: {test: x, retries: 1}"


@pytest.fixture
def up(tmp_path, monkeypatch):
    """Start web after db, on a node where each new container has ``status`` at once, then ``later``."""

    async def run(db, dependency, status, prepare=lambda obj: obj, later=None, **options):
        services = f"db: {{image: x, {db}}}, web: {{image: x, depends_on: {{db: {{{dependency}}}}}}}"
        objects, applied, pods = objects_of(options_of(tmp_path / "shop", services)), [], []

        async def apply(due):
            for obj in (obj for obj in due if obj["kind"] == "Deployment"):
                name, template = obj["metadata"]["name"], obj["spec"]["template"]
                metadata = template["metadata"] | {"name": name, "uid": name}
                pods.append(
                    template | {"metadata": metadata, "status": {"containerStatuses": [status | {"name": name}]}}
                )
                applied.append(obj)

        def pass_time():
            for _ in range(99):
                for pod in pods if later else ():
                    pod["status"]["containerStatuses"][0] |= later
                    pod["status"]["conditions"] = [{"type": "Ready", "status": str(later.get("ready"))}]
                yield

        monkeypatch.setattr(starting, "list_services", AsyncMock(side_effect=lambda *_: services_of(applied, pods)))
        monkeypatch.setattr(starting, "start_service", AsyncMock(side_effect=AssertionError("it runs twice")))
        client = SimpleNamespace(
            clock=SimpleNamespace(monotonic=count().__next__, sleep=AsyncMock(side_effect=pass_time()))
        )
        await starting.start_in_order(
            client, "shop", "default", list(map(prepare, objects.values())), apply, lambda *_: None, **options
        )
        return list(map(workloads.describe, applied))

    return run


@pytest.mark.parametrize(
    ("db", "status", "reason"),
    [(CHECK, RUNNING, "is unhealthy"), (CHECK, EXITED, r"exited \(3\)"), ("", RUNNING, "has no healthcheck")],
)
async def test_only_a_required_dependency_fails_the_start(up, db, status, reason):
    with pytest.raises(DevError, match=f"dependency failed to start: container shop-db-1 {reason}"):
        await up(db, "condition: service_healthy", status)
    assert await up(db, "condition: service_healthy, required: false", status) == ["deployment/db", "deployment/web"]


def waiting_again(reason):
    lost = {"exitCode": 137, "reason": "ContainerStatusUnknown"}
    return {"state": {"waiting": {"reason": reason}}, "lastState": {"terminated": lost}, "restartCount": 1}


@pytest.mark.parametrize("reason", ["ImagePullBackOff", "ErrImagePull", "ErrImageNeverPull", "ContainerCreating"])
async def test_a_container_that_the_node_has_yet_to_replace_is_waited_for(up, reason):
    applied = await up(CHECK, "condition: service_healthy", waiting_again(reason), later=RUNNING | {"ready": True})
    assert applied == ["deployment/db", "deployment/web"]


@pytest.mark.parametrize(
    ("reason", "message"),
    [
        ("CrashLoopBackOff", "is unhealthy"),
        ("CreateContainerError", "cannot start: container db: CreateContainerError"),
        ("ImagePullBackOff", "has not started in time: container db: ImagePullBackOff"),
    ],
)
async def test_a_container_that_does_not_come_back_fails_with_its_reason(up, monkeypatch, reason, message):
    monkeypatch.setattr(starting, "CREATION_SECONDS", 5)
    with pytest.raises(DevError, match=message):
        await up(CHECK, "condition: service_healthy", waiting_again(reason))


async def test_a_restart_passes_an_unhealthy_dependency_unless_it_restarts_with_that(up):
    assert await up(CHECK, "condition: service_healthy", RUNNING, _for_restart) == ["deployment/db", "deployment/web"]
    with pytest.raises(DevError, match="is unhealthy"):
        await up(CHECK, "condition: service_healthy, restart: true", RUNNING, _for_restart)


async def test_the_wait_timeout_ends_the_wait_for_a_dependency(up):
    with pytest.raises(DevError, match="timeout waiting for dependencies"):
        await up(CHECK, "condition: service_healthy", RUNNING | {"started": False}, wait_seconds=5)


async def test_a_service_that_exits_at_once_has_started(up):
    assert await up("", "condition: service_started", EXITED) == ["deployment/db", "deployment/web"]


@pytest.mark.parametrize(
    ("result", "is_ready"), [((b"", 0), True), ((b"", 1), False), (CRIError("UNKNOWN", "no x"), False)]
)
async def test_a_check_that_has_used_up_its_retries_ends_the_start_and_kills_nothing(tmp_path, result, is_ready):
    pod = objects_of(options_of(tmp_path, f"db: {{image: x, {CHECK}}}"))["deployment/db"]["spec"]["template"]
    pod["spec"]["containers"][0]["startupProbe"]["periodSeconds"] = 0.01
    runtime = RuntimePodStatus((), {"db": (Container("id", "db", 0, State.RUNNING, "box", started_at=1),)})
    cri, changed = SimpleNamespace(exec_sync=AsyncMock(side_effect=[result] * 9)), asyncio.Event()
    probes = ProbeManager(cri, SystemClock(), changed.set, lambda *_: None)
    assert probes.results(pod, runtime, "").awaiting_startup
    await changed.wait()
    results = probes.results(pod, runtime, "")
    await probes.stop()
    assert (results.awaiting_startup, results.failed_liveness, not results.not_ready) == (set(), set(), is_ready)
