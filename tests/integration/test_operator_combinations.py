"""Features of the operator framework in combination: scopes, pruning, cleanup, timers, time and webhook filters."""

from datetime import timedelta

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.runner import Result, TerminalError
from sextant._shared.kube.client.controller.webhooks.handlers import DeniedError

pytestmark = pytest.mark.cluster(controllers=(), scheduler=False)
SECRETS = "/api/v1/namespaces/default/secrets"
SERVICE = "/api/v1/namespaces/default/services/s"
MINE = {"mine": "yes"}


def core(kind, name, **metadata):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}}


def test_a_cluster_scoped_owner_restores_and_prunes_its_namespaced_children(cluster):
    app, contexts = Operator("copies"), []

    @app.reconciler(r.NAMESPACES, labels=MINE, owns=[r.SECRETS], prune=True)
    async def reconcile(namespace, ctx):
        contexts.append(ctx)
        await ctx.apply(core("Secret", namespace["metadata"]["labels"]["child"], namespace="default"))
        await ctx.apply(core("ConfigMap", "not-cached", namespace="default"))

    operator = cluster.start(app)
    cluster.apply(core("Secret", "foreign"), core("Namespace", "n", labels={**MINE, "child": "first"}))
    operator.settle()
    cluster.call("DELETE", f"{SECRETS}/first")
    operator.settle()
    assert cluster.call("GET", f"{SECRETS}/first")["metadata"]["ownerReferences"][0]["name"] == "n"

    cluster.apply(core("Namespace", "n", labels={**MINE, "child": "second"}))
    operator.settle()
    assert [secret["metadata"]["name"] for secret in cluster.call("GET", SECRETS)["items"]] == ["foreign", "second"]
    assert list(contexts[-1]._in.applied) == [(r.SECRETS, "default/second")]  # nothing is kept of the others


def test_a_cluster_scoped_owner_gets_and_deletes_where_it_applies(cluster):
    app, seen = Operator("defaults"), []

    @app.reconciler(r.NAMESPACES, labels=MINE)
    async def reconcile(_namespace, ctx):
        await ctx.apply(core("Secret", "child"))
        seen.append(await ctx.get(r.SECRETS, "child"))
        await ctx.delete(r.SECRETS, "child")

    operator = cluster.start(app)
    cluster.apply(core("Namespace", "n", labels=MINE))
    operator.settle()
    assert cluster.call("GET", SECRETS)["items"] == []
    assert seen[0]["metadata"]["namespace"] == "default"


def test_pruning_spares_what_an_unfinished_call_left_out_and_what_a_timer_applied(cluster):
    app = Operator("spares")

    @app.reconciler(r.CONFIGMAPS, labels=MINE, owns=[r.SECRETS], prune=True)
    async def reconcile(config, ctx):
        if config["data"]["child"] == "waiting":
            return Result(after=30)
        await ctx.apply(core("Secret", config["data"]["child"]))
        return None

    @app.timer(r.CONFIGMAPS, labels=MINE, every=3600)
    async def back_up(_config, ctx):
        await ctx.apply(core("Secret", "backup"))

    operator = cluster.start(app)
    for child, expected in (("first", "first"), ("waiting", "first"), ("second", "second")):
        cluster.apply({**core("ConfigMap", "c", labels=MINE), "data": {"child": child}})
        operator.settle()
        assert [secret["metadata"]["name"] for secret in cluster.call("GET", SECRETS)["items"]] == ["backup", expected]


def test_pruning_knows_a_child_in_any_api_version(cluster):
    app = Operator("versions")
    owned = r.ResourceType("autoscaling", "v1", "horizontalpodautoscalers", "HorizontalPodAutoscaler")
    spec = {"maxReplicas": 2, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}}
    uids = {}

    async def apply(ctx, name):
        (child,) = await ctx.apply({**core(owned.kind, name), "apiVersion": "autoscaling/v2", "spec": spec})
        if uids.setdefault(name, child["metadata"]["uid"]) != child["metadata"]["uid"]:
            raise TerminalError("the child was deleted")

    @app.reconciler(r.CONFIGMAPS, labels=MINE, owns=[owned], prune=True)
    async def reconcile(config, ctx):
        await apply(ctx, config["data"]["child"])

    @app.timer(r.CONFIGMAPS, labels=MINE, every=3600)
    async def back_up(_config, ctx):
        await apply(ctx, "backup")

    operator = cluster.start(app)
    for child in ("first", "second"):
        cluster.apply({**core("ConfigMap", "c", labels=MINE), "data": {"child": child}})
        operator.settle()
        found = cluster.call("GET", owned.path("default"))["items"]
        assert [item["metadata"]["uid"] for item in found] == [uids["backup"], uids[child]]


def test_pruning_without_owned_kinds_is_reported():
    with pytest.warns(UserWarning, match="no effect without owns"):
        Operator("idle").reconciler(r.CONFIGMAPS, prune=True)


@pytest.mark.parametrize(("finalizer", "problem"), [("clean up", "must consist of"), ("cleanup", "needs a domain")])
def test_a_finalizer_that_the_server_would_refuse_is_reported_at_once(finalizer, problem):
    with pytest.raises(ValueError, match=problem):
        Operator("tidy").reconciler(r.CONFIGMAPS, finalizer=finalizer, cleanup=lambda _obj, _ctx: None)


def test_a_name_that_no_webhook_can_have_is_reported_at_once():
    with pytest.raises(ValueError, match="'My_Operator' becomes part of its webhooks' names"):
        Operator("My_Operator").validator(r.SECRETS)


def test_an_operator_of_one_namespace_may_watch_its_cluster_scoped_kinds(cluster):
    app, seen = Operator("local", namespace="default"), []

    @app.reconciler(r.SECRETS, watches=[(r.NODES, lambda _node: ["default/s"])])
    async def reconcile(_secret, ctx):
        seen.append(await ctx.get(r.NODES, "n") is not None)

    cluster.apply(core("Secret", "s"))
    operator = cluster.start(app, rbac=True)
    cluster.apply(core("Node", "n"))
    operator.settle()
    assert (seen[0], seen[-1]) == (False, True)
    (role,) = [manifest for manifest in app.deployment_manifests("image") if manifest["kind"] == "ClusterRole"]
    assert role["rules"] == [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list", "watch"]}]


def test_a_change_during_the_call_that_gives_up_restarts_a_timer(cluster):
    app, seen = Operator("races"), []

    @app.timer(r.SECRETS, every=3600)
    async def tick(secret, ctx):
        seen.append(secret["metadata"].get("labels"))
        if not seen[-1]:
            await ctx.client.patch(r.SECRETS, "s", {"metadata": {"labels": MINE}}, "default")
            while "labels" not in app.cached(r.SECRETS)[0]["metadata"]:
                await ctx.client.clock.sleep(0.01)
            await ctx.client.clock.sleep(0)
        raise TerminalError("wrong")

    operator = cluster.start(app)
    cluster.apply(core("Secret", "s"))
    operator.advance(7200)
    assert seen == [None, MINE]


@pytest.mark.parametrize("others", [[], ["example.com/kept"]])
def test_a_cleanup_may_change_its_object(cluster, others):
    app = Operator("stamps")

    async def cleanup(secret, ctx):
        stamp = {"cleaned": secret["metadata"]["resourceVersion"]}
        await ctx.patch({"metadata": {"annotations": stamp, "finalizers": [*others, "example.com/f"]}})

    app.reconciler(r.SECRETS, finalizer="example.com/f", cleanup=cleanup)(lambda _secret, _ctx: None)
    operator = cluster.start(app)
    cluster.apply(core("Secret", "s", finalizers=["example.com/removed", *others]))
    operator.settle()
    cluster.call("DELETE", f"{SECRETS}/s")
    operator.settle()
    assert [name for one in cluster.call("GET", SECRETS)["items"] for name in one["metadata"]["finalizers"]] == others


def test_an_unfinished_cleanup_reports_its_status(cluster):
    app, steps = Operator("drains"), ["Failed", "Waiting", "Done"]

    def cleanup(_service, ctx):
        ctx.conditions.set("Drained", False, steps[0])
        if steps[0] == "Failed":
            raise RuntimeError("no luck")
        return Result(after=10) if steps[0] == "Waiting" else None

    app.reconciler(r.SERVICES, labels=MINE, finalizer="example.com/f", cleanup=cleanup)(lambda _service, _ctx: None)
    operator = cluster.start(app, strict=False)
    cluster.apply({**core("Service", "s", labels=MINE), "spec": {"ports": [{"port": 80}]}})
    operator.settle()
    cluster.call("DELETE", SERVICE)
    operator.settle()
    for reason in steps[:2]:
        assert cluster.call("GET", SERVICE)["status"]["conditions"][0]["reason"] == reason
        del steps[0]
        operator.advance(11)
    with pytest.raises(StatusError, match="not found"):
        cluster.call("GET", SERVICE)


def test_a_timer_that_gave_up_resumes_on_a_change_and_its_time_follows_the_test(cluster):
    app, times = Operator("ticks"), []

    @app.timer(r.SECRETS, every=3600)
    def tick(secret, ctx):
        times.append(ctx.now())
        if secret["metadata"].get("labels"):
            raise TerminalError("wrong")

    operator = cluster.start(app)
    cluster.apply(core("Secret", "s", labels=MINE))
    operator.advance(7200)
    assert len(times) == 1
    cluster.apply(core("Secret", "s"))
    operator.advance(3601)
    operator.stop()
    cluster.start(app)
    assert [(time - times[0]) // timedelta(hours=1) for time in times] == [0, 2, 3, 3]


def test_a_webhook_sees_only_matching_objects_and_blocks_no_others_while_it_is_down(cluster):
    app = Operator("guard")

    @app.mutator(r.SECRETS, labels="mine in (yes),!off", annotations={"bypass": False})
    def mark(secret, _request):
        secret["metadata"]["labels"]["marked"] = "yes"

    @app.validator(
        r.SECRETS, operations=["UPDATE"], labels=MINE, where=lambda secret: secret["metadata"]["name"] == "a"
    )
    def lock(_secret, _request):
        raise DeniedError("locked")

    operator = cluster.start(app)
    created = cluster.apply(
        core("Secret", "a", labels=MINE),
        core("Secret", "b", labels=MINE, annotations={"bypass": ""}),
        core("Secret", "c", labels={**MINE, "off": ""}),
    )
    assert ["marked" in secret["metadata"]["labels"] for secret in created] == [True, False, False]
    unlabel = {"metadata": {"labels": {"mine": None}}}
    cluster.call("PATCH", f"{SECRETS}/b", unlabel)
    with pytest.raises(StatusError, match="locked"):
        cluster.call("PATCH", f"{SECRETS}/a", unlabel)

    left = cluster.call("GET", "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/guard-local")
    operator.stop()
    cluster.apply({**left, "metadata": {"name": "guard-local"}})  # as after a crash
    cluster.apply(core("Secret", "d"))
    with pytest.raises(StatusError, match="failed calling webhook"):
        cluster.apply(core("Secret", "e", labels=MINE))
