"""Which services ``sextant dev`` instruments, and how it does without."""

import asyncio
import contextlib
import os
import socket
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.addons.instrumentation.distributions import JAVA, NODEJS, PYTHON
from sextant._cluster.addons.instrumentation.image import build_distribution
from sextant._shared.images.errors import UnavailableError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._tools.project.builds import instrumenting
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.instrumenting import Instrumenter, detect_language, find_obstacle
from sextant._tools.project.builds.release import Project, Release
from sextant._tools.project.errors import Cause, DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.project import BuildKind, Source


def artifact(folder, command="python app.py", env=(), files=()):
    for name, text in dict(files).items():
        (folder / name).write_text(text)
    process = {"Cmd": command.split(), "Env": list(env)}
    snapshot = {folder / name: () for name in dict(files)}
    return Artifact(Source("web", folder, BuildKind.DOCKERFILE), None, process, snapshot, None)


@pytest.mark.parametrize(
    ("command", "env", "expected"),
    [
        ("/venv/bin/gunicorn app:app", ["NODE_VERSION=22.1.0"], PYTHON),
        ("docker-entrypoint.sh npm start", [], NODEJS),
        ("./start.sh", ["JAVA_HOME=/opt/java", "JAVA_VERSION=21"], JAVA),
        ("./start.sh", ["JAVA_HOME=/opt/java", "PYTHON_VERSION=3.13.1"], None),
        ("nginx -g daemon", [], None),
    ],
)
def test_the_language_is_that_of_the_command_or_else_of_the_image(tmp_path, command, env, expected):
    assert detect_language(artifact(tmp_path, command, env)) is expected


@pytest.mark.parametrize(
    ("distribution", "image", "reason"),
    [
        (PYTHON, {"env": ["PYTHON_VERSION=3.7.17"]}, "too old"),
        (PYTHON, {"env": ["PYTHON_VERSION=3.10.1", "NODE_VERSION=16.0.0"]}, ""),
        (PYTHON, {"command": "opentelemetry-instrument flask run"}, "of its own"),
        (PYTHON, {"files": {"a.py": "from opentelemetry.sdk.trace import TracerProvider"}}, "a.py"),
        (PYTHON, {"files": {"a.py": "from opentelemetry import trace", "requirements.txt": "opentelemetry-sdk"}}, ""),
        (NODEJS, {"files": {"package.json": '{"@opentelemetry/sdk-node": "1"}'}}, "package.json"),
        (NODEJS, {"files": {"package.json": '{"@opentelemetry/api": "1"}'}}, ""),
        (JAVA, {"files": {"pom.xml": "<artifactId>quarkus-opentelemetry</artifactId>"}}, "pom.xml"),
        (JAVA, {"env": ["JAVA_TOOL_OPTIONS=-javaagent:/agent.jar"]}, "of its own"),
    ],
)
def test_an_old_runtime_and_an_own_sdk_are_left_alone(tmp_path, distribution, image, reason):
    obstacle = find_obstacle(artifact(tmp_path, **image), distribution)
    assert reason in obstacle
    assert bool(obstacle) == bool(reason)


@pytest.fixture
def dev(tmp_path, monkeypatch):
    node, build, said = AsyncMock(), AsyncMock(), []
    monkeypatch.setattr(instrumenting, "NodeImageStore", lambda _: node)
    monkeypatch.setattr(instrumenting, "build_distribution", build)
    cache = SimpleNamespace(progress=said.append, locked=lambda **_: contextlib.nullcontext(), content=None)
    namespace, target = {"metadata": {}}, SimpleNamespace(is_local=True, layout=None, namespace="shop")
    client = AsyncMock(get=AsyncMock(return_value=namespace), list=AsyncMock(return_value={"items": []}))
    instrumenter = Instrumenter(target, client, cache, is_enabled=True)

    async def prepare(*objects, command="python app.py"):
        release = Release(Project([], None, list(objects)), {"web": artifact(tmp_path, command)}, {})
        await instrumenter.prepare(release)
        return release

    return SimpleNamespace(
        node=node,
        build=build,
        said=said,
        prepare=prepare,
        deploy=instrumenter.deploy,
        namespace=namespace,
        client=client,
    )


async def test_a_failed_download_is_told_and_tried_once(dev):
    dev.node.has.return_value, dev.build.side_effect = False, UnavailableError("no route")
    assert [(await dev.prepare()).instrumented for _ in range(2)] == [{}, {}]
    assert dev.said[1:] == ["web starts without instrumentation: OpenTelemetry cannot be downloaded: no route"]
    assert dev.build.await_count == 1
    dev.build.side_effect = None
    assert (await dev.prepare(command="node app.js")).instrumented == {"web": NODEJS}, "another registry may answer"


@pytest.mark.slow
async def test_dev_goes_on_when_pips_index_is_out_of_reach(dev, monkeypatch):
    """A cancellation left pending by the failed downloads would end ``dev`` at its next timeout, on Python 3.11.2."""
    for name in [name for name in os.environ if name.startswith("PIP_") or "proxy" in name.lower()]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    dev.node.has.return_value, dev.build.side_effect = False, build_distribution
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("PIP_INDEX_URL", f"http://127.0.0.1:{closed.getsockname()[1]}/simple")
        assert (await dev.prepare()).instrumented == {}
    assert dev.said[-1].startswith("web starts without instrumentation")
    assert "pip's index cannot be reached" in dev.said[-1]
    assert asyncio.current_task().cancelling() == 0


async def test_the_real_operator_is_left_to_decide(dev):
    dev.client.list.return_value = {"items": [{"metadata": {"name": "default"}}]}
    assert (await dev.prepare()).instrumented == {"web": PYTHON}, "an Instrumentation alone injects nothing"
    dev.said.clear()
    rules = [{"apiGroups": ["opentelemetry.io"]}, {"resources": ["pods"]}]
    dev.client.list.return_value = {"items": [{"webhooks": [{"rules": rules}]}]}
    assert (await dev.prepare()).instrumented == {}
    assert dev.said == ["not instrumenting: the cluster has an Instrumentation, so the OpenTelemetry Operator decides"]


async def test_a_user_who_may_not_list_instrumentations_is_still_served(dev):
    dev.client.list.side_effect = StatusError({"code": 403, "reason": "Forbidden"})
    assert (await dev.prepare()).instrumented == {"web": PYTHON}


async def test_a_namespaces_annotation_decides(dev):
    dev.namespace["metadata"]["annotations"] = {PYTHON.annotation: "false"}
    assert (await dev.prepare()).instrumented == {}
    assert (await dev.prepare(*workloads.generate_workload("web", None))).instrumented == {}


async def test_a_workloads_own_annotation_decides(dev):
    (deployment,) = workloads.generate_workload("web", None)
    assert (await dev.prepare(deployment)).instrumented == {"web": PYTHON}
    deployment["spec"]["template"]["metadata"]["annotations"] = {PYTHON.annotation: "false"}
    assert (await dev.prepare(deployment)).instrumented == {}


@pytest.mark.parametrize("is_the_cause", [True, False])
async def test_a_failed_start_is_repeated_without_instrumentation(dev, is_the_cause):
    release, attempts = await dev.prepare(), []

    async def deploy():
        attempts.append(list(release.instrumented))
        if release.instrumented or not is_the_cause:
            release.failures["deployment/web"] = "exited"

    await dev.deploy(release, deploy, is_new_run=True)
    assert attempts == [["web"], []]
    assert ("runs without instrumentation" in dev.said[-1]) is is_the_cause
    assert bool((await dev.prepare()).instrumented) is not is_the_cause


@pytest.mark.parametrize("is_raised", [True, False])
async def test_a_start_that_fails_for_an_evident_cause_is_not_repeated(dev, is_raised):
    release, attempts = await dev.prepare(), []

    async def deploy():
        attempts.append(list(release.instrumented))
        release.causes["deployment/web"] = Cause.PORT
        if is_raised:
            raise DevError("deployment/web failed")
        release.failures["deployment/web"] = "failed"

    with pytest.raises(DevError) if is_raised else contextlib.nullcontext():
        await dev.deploy(release, deploy, is_new_run=True)
    assert attempts == [["web"]]


async def test_the_rollout_of_an_edit_is_not_repeated(dev):
    for is_new_run, attempts in ((False, 1), (True, 2)):
        deploy = AsyncMock(side_effect=DevError("deployment/web: exited"))
        with pytest.raises(DevError):
            await dev.deploy(await dev.prepare(), deploy, is_new_run=is_new_run)
        assert deploy.await_count == attempts


def test_node_is_too_old_where_its_loader_says_so(tmp_path):
    old, new = ["16", "v16.20.2", "18.18.2", "19.9.0", "20.5.1"], ["18", "18.19.0", "20", "20.6.0", "20.19.1", "24.1.0"]
    images = {version: artifact(tmp_path, "node app.js", [f"NODE_VERSION={version}"]) for version in old + new}
    assert [version for version, image in images.items() if find_obstacle(image, NODEJS)] == old
