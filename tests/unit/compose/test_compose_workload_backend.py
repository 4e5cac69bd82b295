"""What the backend of workloads makes of pods that come and go while a command runs."""

import contextlib
import threading
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.kinds.projects import services_of
from sextant._tools.compose.cluster.blocking import BlockingSession
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.commands import up
from sextant._tools.compose.commands.attached import AttachedUp
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.labels import AUTO_REMOVE
from sextant._tools.compose.settings import Settings
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.workloads.backend import WorkloadBackend
from sextant._tools.compose.workloads.one_offs import OneOff, one_off_pod
from sextant._tools.project.records import Record
from sextant._tools.project.sync.paths import SUPERVISOR
from sextant._tools.project.workloads.volumes import claims_of
from tests.unit.dev.test_dev_compose_meaning import objects_of, options_of


def running(run):
    return {"containerID": f"cri://{run}", "state": {"running": {}}, "started": True}


def ended(run, code):
    return {"containerID": f"cri://{run}", "state": {"terminated": {"exitCode": code, "containerID": f"cri://{run}"}}}


class FakeNode(Session):
    """It has the Deployment of web, and at most one pod. Each change gives that the next of the ``later`` statuses."""

    client = None

    def __init__(self, folder):
        super().__init__(Settings(data_dir=folder, project_directory=str(folder)))
        self.record = Record("shop", "default")
        self.workload = objects_of(options_of(folder / "shop", "web: {image: x}"))["deployment/web"]
        self.clock = SimpleNamespace(monotonic=count().__next__, sleep=lambda _: SystemClock().sleep(0))
        self.client = SimpleNamespace(list=self.list_one_offs, get=self.get_pod, delete=self.delete)
        self.pod, self.later = None, []

    def make_pod(self, status, template=None):
        template = template or self.workload["spec"]["template"]
        self.pod = template | {"metadata": template["metadata"] | {"name": "web", "uid": "web"}}
        self.set_status(status)

    def set_status(self, status):
        self.pod = self.pod | {"status": {"containerStatuses": [status | {"name": "web"}]}}

    def has_one_off(self):
        return bool(self.pod) and AUTO_REMOVE in self.pod["metadata"]["annotations"]

    async def list_one_offs(self, *_, **__):
        return {"items": [self.pod] if self.has_one_off() else []}

    async def get_pod(self, *_, **__):
        return self.pod

    async def delete(self, *_, **__):
        self.pod = None

    async def all_services(self):
        return services_of([self.workload], [self.pod]) if self.pod and not self.has_one_off() else []

    async def changes(self):
        yield
        for status in self.later:
            self.set_status(status)
            yield


@pytest.fixture
def node(tmp_path):
    return FakeNode(tmp_path)


@pytest.fixture
def cluster(node):
    with contextlib.closing(BlockingSession(node)) as cluster:
        yield cluster


def test_a_one_off_gets_new_anonymous_volumes_and_no_supervisor(tmp_path):
    options = options_of(tmp_path / "shop", "db: {image: x, volumes: [/v, 'data:/named']}", "volumes: {data: }")
    workload = objects_of(options)["deployment/db"]
    workload["spec"]["template"]["spec"]["containers"][0] |= {"command": [*SUPERVISOR, "init"], "args": ["serve"]}
    own, other = (one_off_pod(workload, OneOff("once", "token", command)) for command in ((), ["ls"]))
    assert claims_of(own) == {"shop-data"}
    processes = [[pod["spec"]["containers"][0].get(key) for key in ("command", "args")] for pod in (own, other)]
    assert processes == [[["serve"], None], [None, ["ls"]]]


def test_a_cancelled_starter_stops_polling(node, cluster):
    node.make_pod(ended("first", 0))
    backend, earlier = WorkloadBackend(cluster), set(threading.enumerate())
    starter = Starter(backend, backend.services())
    starter.wait_for({"web": {"condition": "service_completed_successfully", "required": True}})
    (poller,) = set(threading.enumerate()) - earlier
    starter.cancel()
    poller.join(10)
    assert not poller.is_alive()


def test_up_with_watch_tells_of_a_failure_to_print_and_tries_again(node, cluster, monkeypatch, capsys):
    attempts, has_retried = count(), threading.Event()

    def exits(**_):
        if next(attempts) == 0:
            raise RefusalError("the server is busy")
        has_retried.set()
        return []

    backend = WorkloadBackend(cluster)
    monkeypatch.setattr(up, "_RECONNECT_SECONDS", 0.01)
    monkeypatch.setattr(backend, "follow", lambda *_: SimpleNamespace(exits=exits))
    backend.watch = lambda *_, **__: has_retried.wait(10)
    up._watch_attached(backend, up.UpOptions(watch=True))
    assert has_retried.is_set()
    assert "the server is busy" in capsys.readouterr().err


def test_an_interrupted_up_with_watch_stops_a_pod_that_has_yet_to_start(node, cluster, monkeypatch):
    node.make_pod({"state": {"waiting": {"reason": "ContainerCreating"}}})
    backend, stopped = WorkloadBackend(cluster), []
    monkeypatch.setattr(backend, "follow", Mock(return_value=SimpleNamespace(exits=lambda **_: [])))
    backend.watch = Mock(side_effect=KeyboardInterrupt)
    monkeypatch.setattr(backend, "stop", lambda service, _: stopped.append(service.name))
    with pytest.raises(KeyboardInterrupt):
        up._watch_attached(backend, up.UpOptions(watch=True))
    assert stopped == ["web"]


def test_a_second_interruption_of_up_with_watch_kills(node, cluster, monkeypatch):
    node.make_pod(running("first"))
    backend, killed = WorkloadBackend(cluster), []
    monkeypatch.setattr(backend, "follow", Mock(return_value=SimpleNamespace(exits=lambda **_: [])))
    backend.watch = Mock(side_effect=KeyboardInterrupt)
    monkeypatch.setattr(up, "stop_services", Mock(side_effect=KeyboardInterrupt))
    backend.kill = lambda containers, _: killed.extend(one.id for one in containers)
    with pytest.raises(KeyboardInterrupt):
        up._watch_attached(backend, up.UpOptions(watch=True))
    assert killed == ["first"]


def test_a_forced_stop_without_services_of_its_own_kills_no_other(node, cluster, monkeypatch):
    node.make_pod(running("first"))
    backend, killed = WorkloadBackend(cluster), []
    backend.kill = lambda containers, _: killed.extend(containers)
    AttachedUp(backend, up.UpOptions(services=("scaled-to-zero",)), backend.services())._kill()
    assert killed == []
