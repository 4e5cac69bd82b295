"""``sextant dev`` reports success only over services that stay up, and names the cause of a failure."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.images import NodeImageStore, NoNodeError
from sextant._cluster.layout import Layout
from sextant._shared.images.building.steps import BuildError
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODS
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds import building
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.deploying.applying import Applied
from sextant._tools.project.deploying.ports import Endpoint, Protocol
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import generate_workload
from sextant._tools.project.pipeline.image_advice import missing_image_hints
from sextant._tools.project.sources.languages import generate_dockerfile
from sextant._tools.project.sources.project import BuildKind, Source

CRASH = {"exitCode": 2, "startedAt": "1970-01-01T00:00:00Z", "finishedAt": "1970-01-01T00:00:04Z"}
RUNNING = {"ready": True, "state": {"running": {"startedAt": "1970-01-01T00:00:05Z"}}}
RESTARTED = RUNNING | {"restartCount": 1, "lastState": {"terminated": CRASH}}
CRASHED = {"ready": False, "restartCount": 1, "state": {"terminated": CRASH}}


class OnePod:
    """A client and its clock, with a pod whose container has the status ``before``, and from second 8 ``after``."""

    def __init__(self, before, after, log=b""):
        self.clock, self.time, self.statuses, self.failures = self, 5.0, (before, after), {}
        self.request = AsyncMock(return_value=Mock(body=log))
        self.rollout = Rollout(self, "shop", [Applied(PODS, self.pod(), None)], print, self.failures)

    def now(self):
        return self.time

    monotonic = now

    async def sleep(self, _seconds):
        self.time += 1

    def pod(self):
        container = {"name": "app", **self.statuses[self.time >= 8]}
        ready = {"type": "Ready", "status": str(container["ready"])}
        status = {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}
        metadata = {"name": "app", "namespace": "default", "uid": "no-such-pod"}
        spec = {"nodeName": "node", "containers": [{"name": "app"}]}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}

    async def get(self, *_):
        return self.pod()

    async def list(self, resource, *_, **__):
        return {"items": [self.pod()] if resource == PODS else []}


async def test_a_workload_that_does_not_answer_is_described_by_its_sockets_and_log(monkeypatch):
    monkeypatch.setattr(
        "sextant._tools.project.deploying.rollout.application_sockets", AsyncMock(return_value=[("127.0.0.1", 80)])
    )
    observed = await OnePod(RUNNING, RUNNING, b"started").rollout.observe("app")
    assert observed == "; it listens on 127.0.0.1:80\nits last log lines:\n  started"


@pytest.mark.parametrize(
    ("status", "current", "expected"),
    [
        (RESTARTED, b"> tsc", ["its last log lines:", "  > tsc", "the last log lines of its previous run:", "  error"]),
        (RESTARTED, b"", ["the last log lines of its previous run:", "  error"]),
        (RESTARTED, b"error", ["its last log lines:", "  error"]),
        (CRASHED | {"lastState": {"terminated": CRASH}}, b"newer", ["its last log lines:", "  newer"]),
    ],
)
async def test_the_log_of_the_crashed_run_is_shown_after_a_restart(status, current, expected):
    client = OnePod(status, status)
    client.request.side_effect = lambda _, __, query, **___: Mock(
        body=b"error" if ("previous", "true") in query else current
    )
    assert (await client.rollout.observe("app")).splitlines()[1:] == expected


async def test_a_container_between_two_crashes_is_not_ready():
    await (client := OnePod(RESTARTED, CRASHED)).rollout.wait(600)
    assert "exited with code 2" in client.failures["pod/app"]


async def test_a_container_that_outlasts_its_crashed_run_is_ready():
    await (client := OnePod(RESTARTED, RESTARTED)).rollout.wait(600)
    assert (client.failures, client.time) == ({}, 20)


async def test_a_first_crash_is_seen_while_the_start_is_watched():
    await (client := OnePod(RUNNING, CRASHED)).rollout.watch(10, 600)
    assert "exited with code 2" in client.failures["pod/app"]


async def test_a_crash_under_nodemon_fails_before_the_timeout(monkeypatch):
    monkeypatch.setattr("sextant._tools.project.deploying.rollout.application_sockets", AsyncMock(return_value=[]))
    unready, log = RUNNING | {"ready": False}, b"Cannot find module\n[nodemon] app crashed - waiting for file changes"
    await (client := OnePod(unready, unready, log)).rollout.wait(600)
    assert "Cannot find module" in client.failures["pod/app"]
    assert client.time < 60


RELOADER = b"INFO: Started reloader process [1] using WatchFiles\n"
TRACEBACK = b"Traceback (most recent call last):\n" + b'  File "main.py"\n' * 50 + b"ImportError: mail\nbuffered\n"


@pytest.mark.parametrize(
    ("log", "has_crashed"),
    [
        (RELOADER + b"Process SpawnProcess-1:\n" + TRACEBACK, True),
        (RELOADER + TRACEBACK + b"ERROR: Application startup failed. Exiting.", True),
        (b"Exception in thread django-main-thread:\n" + TRACEBACK, True),
        (RELOADER + b"Process SpawnProcess-1:\n" + TRACEBACK + b"detected changes in 'main.py'. Reloading...", False),
        (RELOADER + TRACEBACK, False),
        (b"Process SpawnProcess-1:\n" + TRACEBACK, False),
    ],
    ids=["import", "lifespan", "django", "reloaded", "logged error", "own subprocess"],
)
async def test_only_a_crash_under_a_python_reloader_fails_before_the_timeout(monkeypatch, log, has_crashed):
    monkeypatch.setattr("sextant._tools.project.deploying.rollout.application_sockets", AsyncMock(return_value=[]))
    unready = RUNNING | {"ready": False}
    await (client := OnePod(unready, unready, log)).rollout.wait(90)
    assert "ImportError: mail" in client.failures["pod/app"]
    assert (client.time < 60) == has_crashed


@pytest.mark.slow
async def test_a_database_is_not_the_main_service(tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._tools.dev.pipeline.pipeline.is_forwarded", AsyncMock(return_value=True))
    monkeypatch.setattr("sextant._tools.project.deploying.listening.open_stream", AsyncMock(side_effect=OSError))
    release = Release(Mock(), {}, {}, endpoints=[Endpoint("db", 3306, 3306), Endpoint("api", 3001, 3001)])
    client = OnePod(RUNNING, RUNNING)
    pipeline = Pipeline(DevOptions(tmp_path, "shop"), Mock(layout=Layout(tmp_path)), client, Mock(root=tmp_path))
    await pipeline._check_endpoints(Mock(release=release), client.rollout)
    assert [endpoint.name for endpoint in release.endpoints] == ["api", "db"]


@pytest.mark.parametrize("has_good_version", [False, True])
async def test_a_proxy_without_its_upstream_is_not_ready(tmp_path, monkeypatch, has_good_version):
    proxy = Endpoint("proxy", 8080, 80, Protocol.HTTP, gateway_status=502)
    monkeypatch.setattr("sextant._tools.dev.pipeline.pipeline.is_forwarded", AsyncMock(return_value=True))
    monkeypatch.setattr("sextant._tools.project.deploying.listening.with_protocol", AsyncMock(return_value=proxy))
    monkeypatch.setattr("sextant._tools.dev.pipeline.pipeline.diagnosis_lines", AsyncMock(return_value=["diagnosis:"]))
    observed = {"proxy": '\n  upstream: "http://10.1.0.7:8000/"', "api": "; it listens on 0.0.0.0:9000"}
    rollout = AsyncMock(**{"observe.side_effect": observed.get})
    rollout.pods_of.return_value = [{"status": {"podIP": "10.1.0.7"}}]
    applied = [Applied(DEPLOYMENTS, generate_workload(name, None)[0], None) for name in observed]
    release, client = Release(Mock(), {}, {}, endpoints=[proxy], applied=applied), OnePod(RUNNING, RUNNING)
    pipeline = Pipeline(DevOptions(tmp_path, "shop"), Mock(layout=Layout(tmp_path)), client, Mock(root=tmp_path))
    checking = pipeline._check_endpoints(Mock(release=release, has_good_version=has_good_version), rollout)
    cause = "names the upstream api:8000; it listens on 0.0.0.0:9000"
    if has_good_version:
        with pytest.raises(DevError, match=f"(?s)^diagnosis:.*proxy answers 502.*{cause}$"):
            await checking
    else:
        await checking
        assert (release.endpoints, release.has_main_failed) == ([], True)
        assert release.failures["the URL of proxy"].endswith(cause)
    assert client.time == 95


async def test_a_failed_clean_up_is_a_warning(tmp_path):
    target = Mock(layout=Layout(tmp_path), remove_unused_images=AsyncMock(side_effect=NoNodeError("no answer")))
    pipeline = Pipeline(DevOptions(tmp_path, "shop"), target, Mock(), Mock(root=tmp_path))
    pipeline._deployer = Mock(prune=AsyncMock(return_value=([], {})))
    await pipeline.clean_up(Release(Mock(), {}, {}))
    assert pipeline.progress.call_args.args[0].startswith("warning: what earlier versions left")


async def test_an_idempotent_call_survives_a_connection_that_the_runtime_closes(tmp_path):
    replies = [b"", b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}"]

    async def serve(reader, writer):
        await reader.readuntil(b"{}")
        writer.write(replies.pop(0))
        writer.close()

    async with await asyncio.start_unix_server(serve, socket := tmp_path / "s"):
        assert await NodeImageStore(Mock(cri_socket=socket)).call("RemoveImage", {}) == {}
    assert not replies


def java_project(root, release):
    (root / "src/main").mkdir(parents=True)
    (root / "src/main/App.java").write_text("class App { public static void main(String[] a) {} }")
    (root / "pom.xml").write_text(f"<java.version>{release}</java.version>")
    return root


def test_java_is_built_with_the_release_that_the_project_names(tmp_path):
    generated = generate_dockerfile(java_project(tmp_path, 14))
    assert "FROM maven:3-jdk-14 " in generated.text
    assert "FROM adoptopenjdk:14-jre-hotspot\n" in generated.text
    assert not generated.substitution


def test_a_newer_go_is_named(tmp_path):
    (tmp_path / "go.mod").write_text("module shop\ngo 1.16")
    (tmp_path / "main.go").write_text("package main")
    assert generate_dockerfile(tmp_path).substitution == "the project names Go 1.16 and is built with 1.27"


async def test_a_substituted_release_is_named_as_a_cause(tmp_path, monkeypatch):
    monkeypatch.setattr(building, "build_dockerfile", AsyncMock(side_effect=BuildError("building failed: status 1")))
    source, cache = Source("shop", java_project(tmp_path, 9), BuildKind.GENERATED), Mock()
    with pytest.raises(BuildError, match="the project names Java 9 and is built with 11"):
        await building.build_artifact(source, building.BuildOptions(), cache)
    cache.progress.assert_called_with("note: the project names Java 9 and is built with 11")


async def test_a_missing_image_gets_the_command_that_builds_it(tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {app: {image: my-app}, db: {image: postgres}}")
    (tmp_path / "Dockerfile").write_text("FROM node")
    project = await read_project(DevOptions(tmp_path, "shop"), "default")
    [hint] = missing_image_hints(Release(project, {}, {}, pulled_configs={"postgres": {}}), Mock(layout=None))
    assert hint.endswith(f"image build --load -t my-app {tmp_path}")
