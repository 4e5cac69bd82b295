"""An operator for a kind whose CRD is a file of its own, as after a port from kopf."""

import pytest

from sextant.client.controller import Operator
from sextant.client.resources import ResourceType

WIDGETS = ResourceType("example.com", "v1", "widgets", "Widget")
PATH = "/apis/example.com/v1/namespaces/default/widgets"


def definition(has_status_subresource):
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
        "subresources": {"status": {}} if has_status_subresource else {},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [version],
        },
    }


def widget(size, **metadata):
    return {
        "apiVersion": "example.com/v1",
        "kind": "Widget",
        "metadata": {"name": "a", **metadata},
        "spec": {"size": size},
    }


def reporting(**options):
    app = Operator("widgets", **options)

    @app.reconciler(WIDGETS)
    async def report(widget, ctx):
        ctx.status["size"] = widget["spec"]["size"]

    return app


@pytest.mark.parametrize("at_first", [False, True], ids=["gains", "loses"])
def test_the_status_is_written_when_the_crd_gains_or_loses_its_subresource(cluster, at_first):
    cluster.apply(definition(at_first))
    operator = cluster.start(reporting())
    for size, has_status_subresource in enumerate([at_first, not at_first]):
        cluster.apply(definition(has_status_subresource))
        cluster.settle()
        cluster.apply(widget(size))
        operator.advance(1)
        assert cluster.call("GET", f"{PATH}/a")["status"] == {"size": size}


def test_a_status_that_the_generated_rules_do_not_allow_names_the_remedies(cluster):
    cluster.apply(definition(has_status_subresource=False))
    operator = cluster.start(reporting(), rbac=True)
    cluster.apply(widget(1))
    operator.settle()
    cluster.settle()
    events = cluster.call("GET", "/api/v1/namespaces/default/events")["items"]
    [message] = {event["message"] for event in events if event["involvedObject"]["kind"] == "Widget"}
    assert "widgets.example.com has no status subresource: add one to its CRD, or allow the verb patch" in message


def test_a_rule_allows_a_status_without_a_subresource(cluster):
    cluster.apply(definition(has_status_subresource=False))
    rule = {"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["patch"]}
    operator = cluster.start(reporting(rules=[rule]), rbac=True)
    cluster.apply(widget(1))
    operator.settle()
    assert cluster.call("GET", f"{PATH}/a")["status"] == {"size": 1}


def test_the_finalizer_of_kopf_is_taken_over_by_its_name(cluster):
    app, cleaned, finalizer = Operator("widgets"), [], "kopf.zalando.org/KopfFinalizerMarker"

    @app.reconciler(WIDGETS, finalizer=finalizer, cleanup=lambda widget, _ctx: cleaned.append(widget["spec"]))
    async def reconcile(_widget, _ctx): ...

    cluster.apply(definition(has_status_subresource=True))
    cluster.apply(widget(1, finalizers=[finalizer]))
    cluster.call("DELETE", f"{PATH}/a")
    cluster.start(app, rbac=True).settle()
    assert (cleaned, cluster.call("GET", PATH)["items"]) == ([{"size": 1}], [])
