"""What an operator's function does to ``ctx.status`` and ``ctx.conditions`` is what gets written."""

from typing import Any

import pytest
from msgspec import Struct

from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.reconciliation import Conditions

pytestmark = pytest.mark.cluster(controllers=(), scheduler=False)
LOG = "/apis/example.com/v1/namespaces/default/logs/a"


class Spec(Struct):
    step: int
    extra: dict[str, Any] = {}


class Status(Struct, omit_defaults=True):
    notes: dict[str, Any] = {}


@crd(group="example.com")
class Log(CustomResource[Spec, Status]):
    pass


def status_after(cluster, operator, step):
    spec = {"step": step, "extra": {"list": []}}
    cluster.apply({"apiVersion": "example.com/v1", "kind": "Log", "metadata": {"name": "a"}, "spec": spec})
    operator.settle()
    return cluster.call("GET", LOG).get("status")


def test_a_condition_takes_the_spelling_of_kubernetes():
    conditions = Conditions([], 1, lambda: 0.0)
    for given, written in (("False", "False"), ("Unknown", "Unknown"), ("True", "True"), ("false", "False")):
        conditions.set("Ready", given, "Checked")
        assert conditions.get("Ready")["status"] == written
    with pytest.warns(UserWarning, match="'no' counts as True"):
        conditions.set("Ready", "no", "Checked")


def test_untyped_values_are_not_shared_with_the_cache(cluster):
    app, earlier = Operator("logs"), []

    @app.reconciler(Log)
    async def reconcile(log, ctx):
        log.spec.extra["list"].append("scribble")
        earlier.extend(ctx.previous["spec"]["extra"]["list"] if ctx.previous else ())
        if log.spec.step not in ctx.status.notes.setdefault("steps", []):
            ctx.status.notes["steps"].append(log.spec.step)

    operator = cluster.start(app)
    assert [status_after(cluster, operator, step)["notes"]["steps"] for step in (1, 2)] == [[1], [1, 2]]
    assert earlier == []


def test_a_status_that_returns_to_its_omitted_defaults_is_written(cluster):
    app = Operator("logs")

    @app.reconciler(Log)
    async def reconcile(log, ctx):
        ctx.status.notes = {"busy": True} if log.spec.step == 1 else {}

    operator = cluster.start(app)
    assert status_after(cluster, operator, 1)["notes"] == {"busy": True}
    assert status_after(cluster, operator, 2) == {"observedGeneration": 2}
