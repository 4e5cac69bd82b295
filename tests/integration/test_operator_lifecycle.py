"""Filters, deletion callbacks, daemons, hooks, the health port, and the project of ``sextant init --operator``."""

import asyncio
import http.client
import signal
import subprocess
import sys

import pytest
from msgspec import Struct

from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.runner import TerminalError
from sextant._tools.cli.main import cli
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.testkit.ports import free_port
from tests.support.cli_runner import CliRunner
from tests.support.clusters import until

pytestmark = [pytest.mark.ci, pytest.mark.cluster(controllers=(), scheduler=False)]
PATH = "/apis/example.com/v1/namespaces/default/pumps/p"


class Spec(Struct):
    size: int = 1


class Status(Struct):
    size: int = 0
    turns: int = 0


@crd(group="example.com")
class Pump(CustomResource[Spec, Status]):
    pass


def pump(name="p", size=1, **metadata):
    return {
        "apiVersion": "example.com/v1",
        "kind": "Pump",
        "metadata": {"name": name, **metadata},
        "spec": {"size": size},
    }


@pytest.mark.parametrize(
    "filters",
    [
        {"labels": {"tier": "web", "off": False}},
        {"labels": "tier in (web),!off"},
        {"annotations": {"note": True}},
        {"where": lambda obj: obj["metadata"]["name"] == "yes"},
    ],
)
def test_filters_select_the_objects(cluster, filters):
    app, seen = Operator("pumps"), []
    app.reconciler(Pump, **filters)(lambda found, _ctx: seen.append(found.name))
    operator = cluster.start(app)
    cluster.apply(pump("bare"), pump("off", labels={"tier": "web", "off": ""}))
    cluster.apply(pump("yes", labels={"tier": "web"}, annotations={"note": ""}))
    operator.settle()
    assert seen == ["yes"]


def test_no_filter_keeps_a_finalizer_from_being_removed(cluster):
    app, seen = Operator("pumps"), []
    options = {"finalizer": "example.com/f", "cleanup": lambda _pump, _ctx: seen.append("cleanup")}
    app.reconciler(Pump, labels="on", when=lambda old, _new: old is None, every=10, **options)(
        lambda _pump, _ctx: seen.append("reconcile")
    )
    operator = cluster.start(app)
    for labels in ({}, {"on": ""}, {}):
        cluster.apply(pump(labels=labels))
        operator.settle()
    operator.advance(30)
    cluster.call("DELETE", PATH)
    operator.settle()
    assert seen == ["reconcile", "cleanup"]
    assert cluster.call("GET", "/apis/example.com/v1/pumps")["items"] == []


def test_a_deletion_callback_gets_the_last_state_and_is_retried(cluster):
    app, seen = Operator("pumps"), []

    @app.on_delete(Pump, labels="!ignored")
    def deleted(found, ctx):
        seen.append((found.spec.size, ctx.retries))
        if not ctx.retries:
            raise RuntimeError("no luck")

    operator = cluster.start(app, rbac=True)
    cluster.apply(pump(size=3), pump("other", labels={"ignored": ""}))
    operator.settle()
    cluster.call("DELETE", "/apis/example.com/v1/namespaces/default/pumps")
    operator.advance(60)
    assert seen == [(3, 0), (3, 1)]


def plain_daemon(seen):
    def run(_pump, ctx):
        try:
            while True:
                seen.append(ctx.latest.spec.size)
                ctx.status.turns += 1
                ctx.conditions.set("Running", True, "Turning")
                ctx.sleep(10)
        finally:
            seen.append("ended")

    return run


def async_daemon(seen):
    async def run(_pump, ctx):
        try:
            while True:
                seen.append(ctx.latest.spec.size)
                ctx.status.turns += 1
                ctx.conditions.set("Running", True, "Turning")
                await ctx.sleep(10)
        finally:
            seen.append("ended")

    return run


@pytest.mark.parametrize("daemon", [plain_daemon, async_daemon])
def test_a_daemon_runs_beside_a_reconciler_while_its_object_matches(cluster, daemon):
    app, seen = Operator("pumps"), []
    app.daemon(Pump, labels="!off")(daemon(seen))

    @app.reconciler(Pump)
    async def reconcile(found, ctx):
        ctx.status.size = found.spec.size
        ctx.conditions.set("Ready", True, "Sized")

    operator = cluster.start(app, rbac=True)
    for size in (1, 2):
        cluster.apply(pump(size=size))
        operator.settle()
    operator.advance(25)
    status = cluster.call("GET", PATH)["status"]
    assert (seen, status["size"], status["turns"], operator.reconciles) == ([1, 2, 2], 2, 3, 2)
    assert {condition["type"] for condition in status["conditions"]} == {"Ready", "Running"}
    for change in (
        lambda: cluster.apply(pump(labels={"off": ""})),
        lambda: cluster.apply(pump(size=5)),
        lambda: cluster.call("DELETE", PATH),
        lambda: cluster.apply(pump(size=6)),
    ):
        change()
        operator.settle()
    operator.stop()
    assert seen[3:] == ["ended", 5, "ended", 6, "ended"]


def test_a_daemon_is_restarted_after_a_failure_but_not_after_returning(cluster):
    app, seen = Operator("pumps"), []

    @app.daemon(r.NAMESPACES, labels={"kubernetes.io/metadata.name": "default"})
    async def run(_namespace, ctx):
        seen.append(ctx.retries)
        if ctx.retries < 2:
            raise RuntimeError("no luck")

    operator = cluster.start(app, strict=False)
    operator.advance(2)
    assert seen == [0, 1]
    operator.advance(100)
    cluster.call("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": {"a": "b"}}})
    operator.settle()
    assert seen == [0, 1, 2]


def test_with_rbac_an_undeclared_kind_is_forbidden(cluster):
    app = Operator("pumps")
    app.reconciler(Pump)(lambda _pump, ctx: ctx.get(r.SECRETS, "s"))
    operator = cluster.start(app, rbac=True)
    cluster.apply(pump())
    operator.settle()
    assert 'cannot get resource "secrets"' in operator.report()


def test_a_failed_startup_hook_ends_the_operator(cluster):
    app = Operator("pumps")
    app.on_startup(lambda _client: 1 / 0)
    app.on_shutdown(lambda _client: pytest.fail("it never started"))
    with pytest.raises(ZeroDivisionError):
        cluster.start(app)


PROGRAM = """
import pathlib
from sextant._shared.kube.client import resources
from sextant.client.controller import Operator
app = Operator("probed")
app.on_startup(lambda client: print("start", client.get(resources.NAMESPACES, "default")["kind"]))
app.on_shutdown(lambda client: print("stop", client.get(resources.NAMESPACES, "default")["kind"]))
app.health_check(lambda: not pathlib.Path("broken").exists())
app.reconciler(resources.NAMESPACES, labels="kubernetes.io/metadata.name=default")(lambda obj, ctx: None)
app.main()
"""


def test_a_program_runs_its_hooks_and_serves_health_and_metrics(cluster, tmp_path):
    port = free_port()

    def get(path):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except ConnectionRefusedError:
            return 0, ""
        finally:
            connection.close()

    command = [sys.executable, "-c", PROGRAM, "run", f"--kubeconfig={cluster.kubeconfig}", f"--health-port={port}"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
        try:
            success = 'controller_runtime_reconcile_total{controller="Namespace",result="success"} 1'
            until(lambda: success in get("/metrics")[1], 120)
            assert "workqueue_depth" in get("/metrics")[1]
            assert get("/healthz") == get("/readyz") == (200, "ok")
            (tmp_path / "broken").touch()
            assert get("/healthz")[0] == 500
        finally:
            process.send_signal(signal.SIGTERM)
        assert process.communicate(timeout=60)[0].splitlines() == ["start Namespace", "stop Namespace"]
    assert process.returncode == 0


@pytest.mark.ci
def test_the_project_of_init_passes_its_tests_and_can_be_deployed(tmp_path):
    folder = tmp_path / "My Greeter"
    assert CliRunner().invoke(cli, ["init", "--operator", str(folder)]).exit_code == 0
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'temp'}", str(folder)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "2 passed" in done.stdout, done.stdout
    project = asyncio.run(read_project(DevOptions(folder, "my-greeter"), "default"))
    assert [source.name for source in project.sources] == ["my-greeter"]
    assert {"CustomResourceDefinition", "Deployment", "Greeting"} <= {obj["kind"] for obj in project.objects}
    assert CliRunner().invoke(cli, ["init", "--operator", str(folder)]).exit_code != 0


def test_the_context_takes_the_operators_own_classes_and_structs(cluster):
    app, seen = Operator("pumps"), []

    @app.reconciler(Pump, where=lambda obj: obj["metadata"]["name"] == "p")
    def reconcile(found, ctx):
        ctx.apply({**pump("nested"), "spec": found.spec}, Pump(metadata={"name": "whole"}, spec=found.spec))
        ctx.apply(pump("old"))
        ctx.delete(Pump, "old")
        seen.append(ctx.get(Pump, "whole")["spec"])

    operator = cluster.start(app)
    cluster.apply(pump(size=3))
    operator.settle()
    assert seen[-1] == {"size": 3}
    assert {obj["metadata"]["name"] for obj in app.cached(Pump)} == {"p", "nested", "whole"}


def test_retries_start_anew_after_a_terminal_error(cluster):
    app, seen = Operator("pumps"), []

    @app.reconciler(Pump)
    def reconcile(found, ctx):
        seen.append((found.spec.size, ctx.retries))
        if ctx.retries:
            raise TerminalError("too many")
        if found.spec.size == 1:
            raise RuntimeError("no luck")

    operator = cluster.start(app)
    for size in (1, 2):
        cluster.apply(pump(size=size))
        operator.advance(60)
    assert seen == [(1, 0), (1, 1), (2, 0)]


def test_injected_conflicts_spare_only_events(cluster):
    app = Operator("pumps")

    @app.reconciler(Pump)
    def reconcile(_pump, ctx):
        ctx.status.size = 1

    operator = cluster.start(app)
    operator.inject_conflicts(2)
    cluster.apply(pump("events-db"))
    operator.settle()
    assert operator.reconciles == 3
