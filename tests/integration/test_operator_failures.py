"""An object whose reconcile fails looks neither ready nor observed, and its conditions, events and ``why`` tell why."""

import subprocess
import sys

import pytest
from msgspec import Struct

from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.runner import TerminalError

THING = "/apis/example.com/v1/namespaces/default/things/a"


class Status(Struct):
    size: int = 0


@crd(group="example.com")
class Thing(CustomResource[dict[str, str], Status]):
    pass


def things():
    app = Operator("things")

    @app.reconciler(Thing)
    async def reconcile(thing, ctx):
        mode = thing.spec["mode"]
        if mode in ("good", "late"):
            ctx.conditions.set("Ready", True, "Done")
        if mode in ("bug", "late"):
            raise KeyError("size")
        if mode == "hopeless":
            raise TerminalError("no such mode")
        ctx.status.size = "large" if mode == "invalid" else 1

    return app


def change(cluster, operator, mode):
    cluster.apply({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": {"mode": mode}})
    operator.advance(5)
    status = cluster.call("GET", THING)["status"]
    return status.get("observedGeneration"), {one["type"]: one["status"] for one in status.get("conditions", ())}


@pytest.mark.parametrize(
    ("mode", "condition", "message"),
    [
        ("bug", "Reconciling", "KeyError: 'size'"),
        ("late", "Reconciling", "KeyError: 'size'"),
        ("invalid", "Reconciling", "size"),
        ("hopeless", "Stalled", "no such mode"),
    ],
)
def test_a_failed_generation_is_not_ready(cluster, mode, condition, message):
    operator = cluster.start(things(), strict=False)
    assert change(cluster, operator, "good") == (1, {"Ready": "True"})
    observed = 2 if condition == "Stalled" else 1  # kstatus reads Stalled only of an observed generation
    assert change(cluster, operator, mode) == (observed, {"Ready": "False", condition: "True"})
    version = cluster.call("GET", THING)["metadata"]["resourceVersion"]
    operator.advance(60)
    assert cluster.call("GET", THING)["metadata"]["resourceVersion"] == version
    [event] = cluster.call("GET", "/api/v1/namespaces/default/events")["items"]
    assert (event["type"], event["count"]) == ("Warning", 1)
    assert message in event["message"]
    assert change(cluster, operator, "sets no condition") == (3, {"Ready": "True"})


def test_a_first_failure_shows_and_a_restarted_operator_clears_it(cluster):
    operator = cluster.start(things(), strict=False)
    assert change(cluster, operator, "bug") == (None, {"Reconciling": "True"})
    operator.stop()
    assert change(cluster, cluster.start(things(), strict=False), "sets no condition") == (2, {})


def test_a_timers_success_does_not_hide_the_reconcilers_failure(cluster):
    app = things()
    app.timer(Thing, every=1)(lambda _thing, ctx: ctx.conditions.set("Ready", True, "Probed"))
    operator = cluster.start(app, strict=False)
    change(cluster, operator, "good")
    assert change(cluster, operator, "hopeless") == (2, {"Ready": "False", "Stalled": "True"})


def test_why_names_the_exception(cluster):
    operator = cluster.start(things(), strict=False)
    change(cluster, operator, "good")
    change(cluster, operator, "bug")
    command = [sys.executable, "-m", "sextant", "why", "thing/a"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "its operator fails to reconcile it: KeyError: 'size'" in done.stdout
