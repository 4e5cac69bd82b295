"""A test does not pass in silence: not over an operator's exception, nor on containers that never ran."""

import subprocess
import sys
import warnings

import pytest
from msgspec import Struct

from sextant.client.controller import CustomResource, Operator, TerminalError, crd
from sextant.client.resources import DEPLOYMENTS, PODS
from sextant.foundation import yamlio
from sextant.testing.operator import ReconcileWarning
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
def test_settling_warns_or_fails_while_the_last_call_has_crashed(cluster, decorator):
    operator = started(cluster, decorator)
    cluster.apply(site("bug"))
    with pytest.warns(ReconcileWarning, match=r"raised AttributeError.*size.* at .*test_silent_passes\.py:\d+"):
        operator.settle()
    with pytest.raises(AssertionError, match="raised AttributeError"):
        operator.settle(strict=True)
    cluster.apply(site("fast"))
    operator.advance(5)
    operator.settle(strict=True)


@pytest.mark.parametrize(("action", "count"), [("error", 2), ("always", 2), ("ignore", 0)])
def test_a_filter_can_hide_the_warning_but_not_raise_it(cluster, action, count):
    operator = started(cluster)
    cluster.apply(site("bug"))
    with warnings.catch_warnings(record=True, action=action) as shown:  # as pytest collects its summary
        operator.settle()
        operator.advance(1)
    assert [(one.category, one.filename) for one in shown] == [(ReconcileWarning, __file__)] * count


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
        pod["metadata"]["annotations"]["helm.sh/hook"] = "test"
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
