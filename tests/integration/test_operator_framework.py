"""The operator framework, tested with its own test harness."""

import itertools
import logging
import subprocess
import sys

import pytest
from msgspec import Struct

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.runner import Result

pytestmark = pytest.mark.cluster(controllers=(), scheduler=False)
PATH = "/apis/example.com/v1/namespaces/default/probes/p"


class Spec(Struct):
    size: int = 1


class Status(Struct):
    phase: str
    checked: int = 0


@crd(group="example.com")
class Probe(CustomResource[Spec, Status]):
    pass


def probe(size=1):
    return {"apiVersion": "example.com/v1", "kind": "Probe", "metadata": {"name": "p"}, "spec": {"size": size}}


def counting(fails=False, **options):
    app = Operator("probes")

    @app.reconciler(Probe, **options)
    async def reconcile(_probe, ctx):
        ctx.status.phase = "Checked"
        ctx.status.checked += 1
        if fails:
            raise RuntimeError("no luck")
        return Result(after=60)

    return app


def test_own_writes_trigger_nothing_but_other_changes_do(cluster):
    operator = cluster.start(counting(finalizer="example.com/f", cleanup=lambda _probe, _ctx: None))
    cluster.apply(probe())
    operator.settle()
    assert operator.reconciles == 1
    operator.advance(179)
    assert cluster.call("GET", PATH)["status"] == {"phase": "Checked", "checked": 3, "observedGeneration": 1}
    cluster.call("PATCH", f"{PATH}/status", {"status": {"checked": 10}})
    operator.settle()
    assert cluster.call("GET", PATH)["status"]["checked"] == 11
    cluster.call("DELETE", PATH)
    operator.settle()
    assert cluster.call("GET", "/apis/example.com/v1/probes")["items"] == []


def test_back_off_holds_though_the_status_changes(cluster):
    operator = cluster.start(counting(fails=True), strict=False)
    cluster.apply(probe())
    operator.advance(10)
    assert operator.reconciles == 11  # after 0, 5, 15, 35, ... 5115 ms
    assert "Probe default/p: RuntimeError: no luck" in operator.report()


def test_conflicts_and_dropped_watches_are_survived(cluster):
    operator = cluster.start(counting())
    operator.inject_conflicts(2)
    operator.drop_watches()
    cluster.apply(probe())
    operator.settle()
    assert (operator.reconciles, cluster.call("GET", PATH)["status"]["checked"]) == (3, 1)


def test_a_plain_function_reconciles_a_built_in_kind(cluster):
    app = Operator("copier")

    @app.reconciler(r.CONFIGMAPS, owns=[r.SECRETS])
    def copy(config_map, ctx):
        if config_map["metadata"]["name"] == "c":
            live = ctx.client.get(r.CONFIGMAPS, "c", "default")
            ctx.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": live["data"]})

    operator = cluster.start(app)
    cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": "b"}})
    operator.settle()
    secret = cluster.call("GET", "/api/v1/namespaces/default/secrets/s")
    assert (secret["data"], secret["metadata"]["ownerReferences"][0]["kind"]) == ({"a": "Yg=="}, "ConfigMap")


def test_a_timer_runs_beside_a_reconciler_and_ignores_changes(cluster):
    app, ticks = counting(), []
    app.timer(Probe, every=100)(lambda found, _ctx: ticks.append(found.spec.size))
    operator = cluster.start(app)
    for size in (1, 2):
        cluster.apply(probe(size))
        operator.settle()
    operator.advance(250)
    assert ticks == [1, 2, 2]


def test_an_operator_that_never_settles_is_reported(cluster):
    app, numbers = Operator("restless"), itertools.count()

    @app.reconciler(Probe, owns=[r.CONFIGMAPS])
    async def reconcile(_probe, ctx):
        await ctx.apply(
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"n": str(next(numbers))}}
        )

    operator = cluster.start(app)
    cluster.apply(probe())
    with pytest.raises(AssertionError, match="restless is still busy"):
        operator.settle(0.5)


def test_mistakes_are_reported_where_they_are_made(caplog):
    with pytest.raises(TypeError, match="must take two arguments"):
        Operator("a").reconciler(Probe)(lambda _probe: None)
    with pytest.raises(TypeError, match="'pods' is neither a ResourceType"):
        Operator("a").reconciler(Probe, owns=["pods"])

    class Nightly(CustomResource[Spec, None]):
        pass

    with pytest.raises(ValueError, match="the group must be a domain"):
        crd(group="shop")(Nightly)
    with caplog.at_level(logging.WARNING):
        crd(group="example.com")(Nightly)
    assert "the resource of Nightly is nightlys: name another with @crd(plural=...)" in caplog.text


@pytest.mark.parametrize(("arguments", "code"), [(["--help"], 0), (["crsd"], 2), (["run", "--nothing"], 2)])
def test_help_and_mistyped_commands_run_nothing(arguments, code, capsys):
    with pytest.raises(SystemExit) as ended:
        counting().main(arguments)
    assert ended.value.code == code
    assert "usage:" in "".join(capsys.readouterr())


def test_the_printed_manifests_give_the_rights_that_it_needs(cluster, capsys):
    counting(owns=[r.CONFIGMAPS]).main(["manifests", "--image", "probes:1"])
    cluster.apply(*yamlio.load_all(capsys.readouterr().out))

    def may(verb, group, resource, subresource=""):
        attributes = {
            "verb": verb,
            "group": group,
            "resource": resource,
            "subresource": subresource,
            "namespace": "default",
        }
        spec = {"user": "system:serviceaccount:default:probes", "resourceAttributes": attributes}
        return cluster.call("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": spec})["status"][
            "allowed"
        ]

    assert may("patch", "example.com", "probes", "status")
    assert may("create", "", "configmaps")
    assert may("update", "coordination.k8s.io", "leases")
    assert not may("get", "", "secrets")


@pytest.mark.long
def test_a_failed_test_shows_the_reconciles(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "from sextant._shared.kube.client import resources\nfrom sextant.client.controller import Operator\n"
        "def test_it(cluster):\n    app = Operator('seer')\n"
        "    app.reconciler(resources.NAMESPACES)(lambda obj, ctx: ctx.event('Normal', 'Seen', 'it is there'))\n"
        "    cluster.start(app)\n    assert False\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert "Namespace default: done" in done.stdout.partition("Operator seer")[2]
    assert "Normal Seen default: it is there" in done.stdout


@pytest.mark.parametrize("subresources", [{}, {"status": {}}])
def test_a_kind_defined_in_yaml_gets_its_status_and_sees_its_history(cluster, subresources):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": subresources}
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Probe", "plural": "probes"}}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    cluster.apply({**head, "metadata": {"name": "probes.example.com"}, "spec": {**spec, "versions": [version]}})
    app, probes, seen = Operator("probes"), r.ResourceType("example.com", "v1", "probes", "Probe"), []

    @app.reconciler(probes)
    def reconcile(found, ctx):
        seen.append((ctx.retries, ctx.previous and ctx.previous["spec"]["size"], found["spec"]["size"]))
        ctx.status["calls"] = len(seen)
        if len(seen) == 1:
            raise RuntimeError("no luck")

    operator = cluster.start(app)
    for size in (1, 2):
        cluster.apply(probe(size))
        operator.settle()
    assert seen == [(0, None, 1), (1, None, 1), (0, 1, 2)]
    assert cluster.call("GET", PATH)["status"] == {"calls": 3}
    assert [found["spec"] for found in app.cached(probes, "default")] == [{"size": 2}]


def test_a_cleanup_that_asks_to_be_called_again_keeps_the_finalizer(cluster):
    answers = [None, Result(after=30)]

    async def clean_up(_probe, ctx):
        if len(answers) == 2:
            return answers.pop()
        return answers.pop() if ctx.previous else pytest.fail("the history is lost")

    app = Operator("probes")
    app.reconciler(Probe, finalizer="example.com/f", cleanup=clean_up)(
        lambda _probe, ctx: ctx.patch({"metadata": {"labels": {"seen": "yes"}}})
    )
    operator = cluster.start(app)
    cluster.apply(probe())
    operator.settle()
    cluster.call("DELETE", PATH)
    operator.settle()
    assert cluster.call("GET", PATH)["metadata"]["labels"] == {"seen": "yes"}
    operator.advance(31)
    assert cluster.call("GET", "/apis/example.com/v1/probes")["items"] == []
