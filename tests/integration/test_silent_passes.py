"""A test does not pass in silence: not over an operator's exception, nor on containers that never ran."""

import subprocess
import sys

import pytest
from msgspec import Struct

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.runner import TerminalError
from sextant._shared.kube.client.resources import DEPLOYMENTS, JOBS, PODS
from tests.support import simulation

SITE = "/apis/example.com/v1/namespaces/default/sites/a"


class Status(Struct, rename="camel"):
    ready_replicas: int = 0


@crd(group="example.com")
class Site(CustomResource[dict[str, str], Status]):
    pass


def site(mode):
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "spec": {"mode": mode}}


def started(cluster, decorator="reconciler"):
    app = Operator("sites")

    @getattr(app, decorator)(Site)
    async def publish(site, _ctx):
        if site.spec["mode"] == "bug":
            raise AttributeError("no field 'size'")
        if site.spec["mode"] == "hopeless":
            raise TerminalError("mode must be fast or slow")

    return cluster.start(app)


@pytest.mark.parametrize("decorator", ["reconciler", "daemon"])
def test_settling_and_advancing_fail_while_the_last_call_has_crashed(cluster, decorator):
    operator = started(cluster, decorator)
    cluster.apply(site("bug"))
    with pytest.raises(AssertionError, match=r"raised AttributeError.*size.* at .*test_silent_passes\.py:\d+"):
        operator.settle()
    with pytest.raises(AssertionError, match=r"raised AttributeError.*strict=False"):
        operator.advance(1)
    operator.settle(strict=False)
    operator.advance(1, strict=False)
    cluster.apply(site("fast"))
    operator.advance(5)


def test_a_crash_fails_a_test_that_never_settles(tmp_path):
    (tmp_path / "test_crash.py").write_text("""
import time
from sextant.client.controller import Operator
from sextant.client.resources import CONFIGMAPS

def test_it(cluster):
    app = Operator("crashing")
    app.reconciler(CONFIGMAPS, labels={"mine": True})(lambda obj, ctx: obj["absent"])
    operator = cluster.start(app)
    cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"mine": ""}}})
    while "KeyError" not in operator.report():
        time.sleep(0.05)
""")
    done = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "the last call of ConfigMap for default/a raised KeyError" in done.stdout


@pytest.mark.parametrize("decorator", ["reconciler", "daemon"])
def test_a_terminal_error_is_an_event_of_its_object(cluster, decorator):
    operator = started(cluster, decorator)
    cluster.apply(site("hopeless"))
    operator.settle(strict=True)
    (event,) = cluster.call("GET", "/api/v1/namespaces/default/events")["items"]
    assert (event["type"], event["reason"], event["message"]) == (
        "Warning",
        "TerminalError",
        "mode must be fast or slow",
    )
    assert event["involvedObject"]["uid"] == cluster.call("GET", SITE)["metadata"]["uid"]


@pytest.mark.cluster(nodes=1)
def test_readiness_needs_no_polling(cluster):
    app = Operator("sites")

    @app.reconciler(Site, owns=[DEPLOYMENTS])
    async def publish(_site, ctx):
        [deployment] = await ctx.apply({"apiVersion": "apps/v1", "kind": "Deployment", **simulation.workload("web")})
        ctx.status.ready_replicas = deployment.get("status", {}).get("readyReplicas", 0)

    operator = cluster.start(app)
    cluster.apply(site("fast"))
    operator.settle()
    cluster.settle()
    operator.settle()
    assert cluster.call("GET", SITE)["status"]["readyReplicas"] == 1


async def test_a_pod_that_never_could_be_ready_is_not():
    named = {"httpGet": {"port": "http"}}
    pods = {
        "readiness": (None, {"readinessProbe": named}),
        "startup": (None, {"startupProbe": {"tcpSocket": {"port": "http"}}}),
        "command": (None, {"readinessProbe": {"exec": {"command": ["sh", "-c", "exit 1"]}}}),
        "image": (None, {"image": "app:<nil>"}),
        "ok-declared": (None, {"readinessProbe": named, "ports": [{"name": "http", "containerPort": 80}]}),
        "ok-number": (None, {"readinessProbe": {"httpGet": {"port": 81}}}),
        "ok-liveness": (None, {"livenessProbe": named}),
        "ok-overruled": ({"ready": "true"}, {"readinessProbe": named}),
    }
    async with simulation.simulated() as cluster:
        await simulation.create(cluster, PODS, *(simulation.pod(name, *rest) for name, rest in pods.items()))
        ready = {
            name for name, pod in (await simulation.by_name(cluster)).items() if simulation.condition(pod) == "True"
        }
        assert ready == {name for name in pods if name.startswith("ok-")}
        assert "couldn't find port: 'http'" in await simulation.warnings(cluster)


def test_a_run_warns_of_the_hook_that_succeeded_only_because_it_is_simulated(tmp_path):
    def hook(name, outcome=None):
        pod = {
            "apiVersion": "v1",
            "kind": "Pod",
            **simulation.pod(name, outcome, {"name": name}, restartPolicy="Never"),
        }
        pod["metadata"]["annotations"]["helm.sh/hook"] = "post-install"
        return pod

    server = {"apiVersion": "v1", "kind": "Pod", **simulation.pod("server")}
    (tmp_path / "pods.yaml").write_text(yamlio.dump_all([hook("ping"), hook("stated", {"exit-code": "0"}), server]))
    sextant = f"{sys.executable} -m sextant"
    script = f"{sextant} apply -f {tmp_path / 'pods.yaml'} && {sextant} test settle"
    done = subprocess.run(
        [*sextant.split(), "test", "--", "sh", "-c", script], capture_output=True, text=True, check=True
    )
    assert [line for line in done.stderr.splitlines() if "only simulated" in line] == [
        "warning: container ping (app:1) of pod ping was only simulated: it counted as succeeded, but nothing ran"
    ]


async def test_a_charts_test_does_not_succeed_without_a_stated_result():
    def hook(obj, events="test"):
        obj["metadata"].setdefault("annotations", {})["helm.sh/hook"] = events
        return obj

    pods = [
        hook(simulation.pod("unstated", restartPolicy="Never"), "post-install, test"),
        hook(simulation.pod("stated", {"exit-code": "0"}, restartPolicy="Never")),
    ]
    async with simulation.simulated() as cluster:
        await simulation.create(cluster, PODS, *pods)
        await simulation.create(cluster, JOBS, hook(simulation.job("job", backoffLimit=0)))
        await cluster.settle()
        phases = {name[:8]: pod["status"]["phase"] for name, pod in (await simulation.by_name(cluster)).items()}
        assert (phases.pop("unstated"), phases.pop("stated"), *phases.values()) == ("Failed", "Succeeded", "Failed")
        assert cluster.presumed_successes() == []
