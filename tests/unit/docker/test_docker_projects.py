"""The read-only view of a Compose project, from the file to the routes."""

import copy
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from sextant._shared.cri.annotations import DOCKER_SOCKET
from sextant._shared.kube.kinds.docker_annotations import DOCKER_VIEW
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._systems.containers.docker.api.dispatch import ROUTES
from sextant._systems.containers.docker.errors import ForbiddenError
from sextant._systems.containers.docker.projects.containers import actions_between, containers_of
from sextant._systems.containers.docker.projects.routes import routes_of
from sextant._systems.containers.runtime.pods.docker_sockets import link
from tests.unit.dev import test_dev_compose_keys

project = test_dev_compose_keys.project
WEB = "web: {image: pulled, labels: [a=1, empty], expose: [81], environment: [KEY=s3cret], command: [s3cret]}"
BOTH = WEB + ", a: {image: x, volumes: ['/var/run/docker.sock:/socket']}"


@pytest.fixture
def web(project):
    """The workload of a service, and its running pod."""
    project.read(BOTH).complete({"ExposedPorts": {"80": {}}, "Labels": {"a": "0", "b": "2"}})
    workload = project["deployment/web"]
    pod = copy.deepcopy(project.template("web"))
    pod["metadata"] |= {"name": "web-x", "uid": "1"}
    status = {"name": "web", "state": {"running": {"startedAt": "2025-01-01T00:00:00Z"}}}
    pod["status"] = {"podIP": "10.0.0.2", "containerStatuses": [status]}
    for obj in (workload, pod):
        obj["metadata"].setdefault("labels", {})[PROJECT_LABEL] = "shop"
    return workload, pod


def test_the_view_needs_no_approval_and_changes_no_other_pod(project):
    alone = project.read(WEB).template("web")
    assert DOCKER_VIEW not in json.dumps(project.objects)
    assert project.read(BOTH).template("web") == alone
    assert project.template()["metadata"]["annotations"][DOCKER_SOCKET] == "/socket"
    assert (project.mounts(), project.concerns()) == ({}, [])
    assert ["read-only view" in text for text in project.warnings] == [True]
    assert "sextant.dev/docker" not in json.dumps(project.read(BOTH, is_local=False).objects)


def test_a_socket_that_is_allowed_by_name_is_mounted_after_an_approval(project, tmp_path):
    (tmp_path / "kubeconfig").touch()
    for socket in (tmp_path / "run/docker.sock", Path("/var/run/docker.sock").resolve()):
        assert project.read(BOTH, allowed=[socket]).mounts() == {"/socket": {"hostPath": {"path": str(socket)}}}
        assert str(socket) in project.concerns()[0]
        assert "sextant.dev/docker" not in json.dumps(project.objects)
    assert project.read(BOTH, allowed=[tmp_path, tmp_path / "other/run/docker.sock"]).mounts() == {}


def test_a_container_shows_what_a_proxy_needs_and_no_secret(web):
    workload, pod = web
    [container] = containers_of([workload], [pod])
    details = container.details()
    labels = {"a": "1", "b": "2", "empty": "", "com.docker.compose.service": "web"}
    assert labels.items() <= details["Config"]["Labels"].items()
    assert details["NetworkSettings"]["Ports"] == {"80/tcp": None, "81/tcp": None}
    assert details["NetworkSettings"]["Networks"]["shop_default"]["IPAddress"] == "10.0.0.2"
    assert "s3cret" not in json.dumps([details, container.summary(0)])


@pytest.mark.parametrize("text", ["{", '{"labels": 1}', '{"ports": ["http"]}'])
def test_a_malformed_description_is_logged_and_left_out(web, text, caplog):
    workload, pod = web
    workload["metadata"]["annotations"][DOCKER_VIEW] = text
    assert list(containers_of([workload], [pod])) == []
    assert "malformed" in caplog.text


def test_changes_become_events(web):
    workload, pod = web
    [running] = containers_of([workload], [pod])

    def changed(**fields):
        return replace(running, state=msgspec.structs.replace(running.state, **fields))

    healthy = changed(health={"Status": "healthy"})
    assert list(actions_between(None, healthy)) == ["create", "start", "health_status: healthy"]
    assert list(actions_between(healthy, healthy)) == []
    assert list(actions_between(healthy, changed(health={"Status": "unhealthy"}))) == ["health_status: unhealthy"]
    assert list(actions_between(healthy, changed(started_at=1, health={"Status": "starting"}))) == ["die", "start"]
    assert list(actions_between(running, changed(status="exited"))) == ["die"]
    assert list(actions_between(running, None)) == ["die", "destroy"]


async def test_every_other_route_of_the_engine_is_forbidden():
    readable = ("_ping", "version", "info", "events", "containers/json", "containers/x/json", "networks", "networks/x")
    call = SimpleNamespace(engine=SimpleNamespace(daemon=SimpleNamespace(socket="/data/run/docker.sock")))
    routes = routes_of(None)
    for method, pattern, _ in ROUTES:
        path = pattern.pattern.replace("(?P<name>.*)", "x")
        if method not in ("GET", "HEAD") or path.strip("/?") not in readable:
            route = next(route for route in routes if route.method == method and route.pattern.fullmatch(path))
            with pytest.raises(ForbiddenError, match="--allow-path /data/run/"):
                await route.handler(call)


def test_the_link_stays_in_the_container_and_is_not_made_below_a_mount(tmp_path):
    rootfs, outside = tmp_path / "rootfs", tmp_path / "outside"
    rootfs.mkdir()
    outside.mkdir()
    (rootfs / "run").symlink_to(outside)
    for text in ("/first", "/second"):
        assert link(rootfs, "/run/socket", text, ["/absent"])
        assert Path(f"{rootfs}{outside}/socket").readlink() == Path(text)
    assert list(outside.iterdir()) == []
    assert not link(rootfs, "/run/socket", "/third", [str(outside)])
