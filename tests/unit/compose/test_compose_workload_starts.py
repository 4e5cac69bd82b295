"""How ``depends_on`` ends for workloads, in Compose's words."""

import contextlib
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.kinds.projects import services_of
from sextant._tools.compose.cluster.blocking import BlockingSession
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.settings import Settings
from sextant._tools.compose.steps.restarting import restart_services
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.workloads import lifecycle
from sextant._tools.compose.workloads.backend import WorkloadBackend
from tests.unit.dev.test_dev_compose_meaning import objects_of, options_of

RUNNING = {"state": {"running": {}}, "started": True}
EXITED = {"state": {"terminated": {"exitCode": 3}}}
CHECK = "healthcheck: {test: x, retries: 1}"


class FakeNode(Session):
    """Each new container has ``status`` at once, and ``later`` after some time has passed."""

    client = None

    def __init__(self, data_dir, workloads, status, later):
        super().__init__(Settings(data_dir=data_dir))
        self.clock = SimpleNamespace(monotonic=count().__next__, sleep=self.pass_time)
        self.workloads, self.status, self.later = workloads, status, later
        self.pods = {}

    async def apply(self, name):
        template = self.workloads[name]["spec"]["template"]
        metadata = template["metadata"] | {"name": name, "uid": name}
        statuses = [self.status | {"name": name}]
        self.pods[name] = template | {"metadata": metadata, "status": {"containerStatuses": statuses}}

    async def pass_time(self, _):
        for pod in self.pods.values() if self.later else ():
            pod["status"]["containerStatuses"][0] |= self.later
            pod["status"]["conditions"] = [{"type": "Ready", "status": str(self.later.get("ready"))}]

    async def all_services(self):
        return services_of([self.workloads[name] for name in self.pods], list(self.pods.values()))


@pytest.fixture
def up(tmp_path, monkeypatch):
    """Start web after db, and return the services that have started."""
    monkeypatch.setattr(lifecycle, "start_service", AsyncMock())

    def run(db, dependency, status, later=None, wait_seconds=None, restarts=False):
        services = f"db: {{image: x, {db}}}, web: {{image: x, depends_on: {{db: {{{dependency}}}}}}}"
        objects = objects_of(options_of(tmp_path / "shop", services))
        workloads = {name: objects[f"deployment/{name}"] for name in ("db", "web")}
        node = FakeNode(tmp_path, workloads, status, later)
        with contextlib.closing(BlockingSession(node)) as cluster:
            backend = WorkloadBackend(cluster)
            for name in workloads:
                cluster.call(node.apply(name))
            if restarts:
                restart_services(backend, (), None)
            else:
                Starter(backend, backend.services()).start(wait_seconds)
        return list(node.pods)

    return run


@pytest.mark.parametrize(
    ("db", "status", "reason"),
    [(CHECK, RUNNING, "is unhealthy"), (CHECK, EXITED, r"exited \(3\)"), ("", RUNNING, "has no healthcheck")],
)
def test_only_a_required_dependency_fails_the_start(up, db, status, reason):
    with pytest.raises(SextantError, match=f"dependency failed to start: container shop-db-1 {reason}"):
        up(db, "condition: service_healthy", status)
    assert up(db, "condition: service_healthy, required: false", status) == ["db", "web"]


def waiting_again(reason):
    lost = {"exitCode": 137, "reason": "ContainerStatusUnknown"}
    return {"state": {"waiting": {"reason": reason}}, "lastState": {"terminated": lost}, "restartCount": 1}


@pytest.mark.parametrize("reason", ["ImagePullBackOff", "ErrImagePull", "ErrImageNeverPull", "ContainerCreating"])
def test_a_container_that_the_node_has_yet_to_replace_is_waited_for(up, reason):
    applied = up(CHECK, "condition: service_healthy", waiting_again(reason), later=RUNNING | {"ready": True})
    assert applied == ["db", "web"]


@pytest.mark.parametrize(
    ("reason", "message"),
    [
        ("CrashLoopBackOff", "is unhealthy"),
        ("CreateContainerError", "cannot start: container db: CreateContainerError"),
        ("ImagePullBackOff", "has not started in time: container db: ImagePullBackOff"),
    ],
)
def test_a_container_that_does_not_come_back_fails_with_its_reason(up, monkeypatch, reason, message):
    monkeypatch.setattr(lifecycle, "CREATION_SECONDS", 5)
    with pytest.raises(SextantError, match=message):
        up(CHECK, "condition: service_healthy", waiting_again(reason))


def test_a_restart_passes_an_unhealthy_dependency_unless_it_restarts_with_that(up, monkeypatch):
    monkeypatch.setattr(lifecycle, "stop_service", AsyncMock())
    assert up(CHECK, "condition: service_healthy", RUNNING, restarts=True) == ["db", "web"]
    with pytest.raises(SextantError, match="is unhealthy"):
        up(CHECK, "condition: service_healthy, restart: true", RUNNING, restarts=True)


def test_the_wait_timeout_ends_the_wait_for_a_dependency(up):
    with pytest.raises(SextantError, match="timeout waiting for dependencies"):
        up(CHECK, "condition: service_healthy", RUNNING | {"started": False}, wait_seconds=0.01)


def test_a_service_that_exits_at_once_has_started(up):
    assert up("", "condition: service_started", EXITED) == ["db", "web"]
