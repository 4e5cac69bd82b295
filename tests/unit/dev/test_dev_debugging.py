"""How containers get a debugger or a debug shell, and which folders an editor is told to map."""

import asyncio
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.debug_container import DebugContainerError, Toolbox, image_for, start_debug_container
from sextant._shared.kube.client.resources import PODS, SERVICEACCOUNTS
from sextant._tools.dev.debugging import session
from sextant._tools.dev.debugging.runtimes import (
    Runtime,
    add_debugger,
    attach_configuration,
    obstacle,
    run_without_election,
    runtime_of,
)
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.rootless import acting_as
from tests.support.waits import becomes


@pytest.mark.parametrize(
    ("container", "process", "runtime"),
    [
        ({}, {"Cmd": ["/venv/bin/uvicorn", "app:app"]}, Runtime.PYTHON),
        ({"args": ["sh", "-c", "npm start"]}, {"Cmd": ["python3"], "Env": ["PYTHON_VERSION=3.12"]}, Runtime.NODE),
        ({"command": ["./start.sh"]}, {"Cmd": ["python"], "Env": ["NODE_VERSION=22"]}, Runtime.NODE),
        ({}, {"Entrypoint": ["/server"]}, None),
    ],
)
def test_the_runtime_is_told_by_the_command_and_then_by_the_image(container, process, runtime):
    assert runtime_of(container, process) is runtime


def test_the_hook_extends_the_variable_and_nothing_is_published():
    container = {"name": "app", "livenessProbe": {}}
    template = {"spec": {"containers": [container]}}
    add_debugger(template, container, {"Env": ["PYTHONPATH=/app"]}, Runtime.PYTHON, "debugger:1", 5679)
    assert container.keys() == {"name", "env", "volumeMounts"}
    assert [entry["value"] for entry in container["env"]] == ["/.sextant-debug:/app", "5679"]
    assert "valueFrom" in obstacle(template, {"env": [{"name": "NODE_OPTIONS", "valueFrom": {}}]}, Runtime.NODE)
    assert obstacle({"spec": {"hostNetwork": True}}, {}, Runtime.NODE) == "its pod has hostNetwork"


def test_sources_are_mapped_by_bind_mounts_and_by_copies():
    root = Path("/projects/shop")
    source = Source("shop", root, BuildKind.DOCKERFILE, bind_mounts=((root / "lib", "/mounted"),))
    copies = {"src/api/main.py": ["/srv/api/main.py"], "lib/a.py": ["/hidden/a.py"]}
    artifact = Artifact(source, None, {}, {root / name: () for name in (*copies, "setup.py")}, copies.get)
    assert attach_configuration("shop", artifact, Runtime.PYTHON, 5678)["pathMappings"] == [
        {"localRoot": "/projects/shop/lib", "remoteRoot": "/mounted"},
        {"localRoot": "/projects/shop/src", "remoteRoot": "/srv"},
    ]


@pytest.mark.parametrize(("origin", "target"), [(".", "/app"), ("app.py", "/app/"), ("app.py", "/app/app.py")])
def test_sources_are_mapped_by_the_files_of_a_recipe(origin, target):
    root = Path("/projects/shop")
    source, files = Source("shop", root, BuildKind.RECIPE), {root / "app.py": ()}
    artifact = Artifact(source, None, {}, files, lambda _: None, recipe_copies=((root / origin, target),))
    mappings = attach_configuration("shop", artifact, Runtime.PYTHON, 5678)["pathMappings"]
    assert mappings == [{"localRoot": "/projects/shop", "remoteRoot": "/app"}]


def test_a_debugged_candidate_is_the_only_replica_and_needs_no_lease():
    deployment, container = {"kind": "Deployment", "spec": {"replicas": 2}}, {"args": ["run", "--leader-elect"]}
    assert not run_without_election(deployment, {"args": ["run"]})
    assert deployment["spec"] == {"replicas": 2}
    assert run_without_election(deployment, container)
    assert container == {"args": ["run"]}
    assert deployment["spec"] == {"replicas": 1, "strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}


async def test_a_debug_container_is_like_its_target_needs_the_users_right_and_is_used_again():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client, running = cluster.client(), {"state": {"running": {}}}
        await client.create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        container = {"name": "app", "image": "shop", "securityContext": {"allowPrivilegeEscalation": False}}
        spec = {"nodeName": "here", "containers": [container]}
        pod = await client.create(PODS, {"metadata": {"name": "shop"}, "spec": spec}, "default")
        assert [image_for(pod, Toolbox("box", node)) == "box" for node in ("here", "there")] == [True, False]
        with pytest.raises(DebugContainerError, match="does not run"):
            await start_debug_container(client, pod, "app", "box")

        async def report(**status):
            return await client.patch(PODS, "shop", {"status": status}, "default", subresource="status")

        pod = await report(containerStatuses=[{"name": "app", "user": {"linux": {"uid": 7, "gid": 8}}, **running}])
        with pytest.raises(StatusError, match="ephemeralcontainers"):
            await start_debug_container(cluster.client("jane", ()), pod, "app", "box")
        starting = asyncio.create_task(start_debug_container(client, pod, "app", "box"))
        while not (starting.done() or "ephemeralContainers" in pod["spec"]):
            pod = await client.get(PODS, "shop", "default")
            await asyncio.wait([starting], timeout=0.01)
        pod = await report(ephemeralContainerStatuses=[{"name": "debug-1", **running}])
        assert await starting == await start_debug_container(client, pod, "app", "box") == "debug-1"
        (added,) = (await client.get(PODS, "shop", "default"))["spec"]["ephemeralContainers"]
        assert added["targetContainerName"] == "app"
        assert added["securityContext"] == {"allowPrivilegeEscalation": False, "runAsUser": 7, "runAsGroup": 8}


@pytest.mark.root
async def test_a_debugger_serves_no_other_user(monkeypatch, tmp_path):
    told, reached = [], asyncio.Event()

    async def pod(_forward):
        reached.set()
        raise DevError("no container of it runs")

    debuggers = session.DebugSession(None, "shop", SimpleNamespace(layout=Layout(tmp_path)), None)
    debuggers._pod, debuggers._tell = pod, told.append
    forward = await debuggers._listen(session._Forward("web", "default"), free_port())

    async def attach(user):
        with acting_as(user):
            client = socket.socket()
        client.connect(("127.0.0.1", forward.port))
        await becomes(lambda: bool(told))
        client.close()
        return told.pop()

    assert "you are user 4711" in await attach(4711)
    assert not reached.is_set()
    monkeypatch.setenv("SUDO_UID", "4711")
    assert "no container of it runs" in await attach(4711)
    debuggers._servers[0].close()
