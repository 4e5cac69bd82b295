"""Changes on a copy, made by the real kubectl and helm."""

import asyncio
import os
import tempfile
from dataclasses import replace

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client import resources as r
from sextant._tools.plan.changes import programs
from sextant._tools.plan.changes.helm import Release
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.changes.nodes import Drain, LoseZone
from sextant._tools.plan.changes.programs import run
from sextant._tools.plan.formats import as_text
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.plan.source import read_only, read_snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import NodeSpec
from tests.support import plans
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.ci, needs_peer("kubectl"), needs_peer("helm")]

PASSWORD = "correct-horse-battery"
SECRET = """
{{- $old := lookup "v1" "Secret" .Release.Namespace "login" }}
{{- $password := dig "data" "password" (randAlphaNum 20 | b64enc) $old }}
apiVersion: v1
kind: Secret
metadata: {name: login}
data: {password: {{ $password }} }
---
"""


def resource(kind, name, version="v1", annotations=None, **fields):
    metadata = {"name": name, "labels": {"app": "shop"}, **({"annotations": annotations} if annotations else {})}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def pod_spec(container="app", **spec):
    return {"containers": [{"name": container, "image": "app:1"}], **spec}


def deployment(label="web", checksum="", **spec):
    template = {"metadata": {"labels": {"app": label}, "annotations": {"sum": checksum}}, "spec": pod_spec(**spec)}
    fields = {"replicas": 4, "selector": {"matchLabels": {"app": label}}, "template": template}
    return resource("Deployment", "web", "apps/v1", spec=fields)


def budget(available):
    spec = {"minAvailable": available, "selector": {"matchLabels": {"app": "web"}}}
    return resource("PodDisruptionBudget", "web", "policy/v1", spec=spec)


def written(applied):
    assert not applied.refusals
    return {str(ref): verb for ref, verb in applied.written.items()}


def refused(applied):
    return {str(refusal.object): refusal.by for refusal in applied.refusals}


class Source:
    """A source cluster. After ``plan``, ``pods`` and ``secrets`` are those of the settled copy."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory

    def manifests(self, *objects, **options):
        path = self.directory / "app.yaml"
        path.write_text(yamlio.dump_all(list(objects)))
        return Manifests([str(path)], **options)

    def chart(self, *objects, text="", **options):
        chart = self.directory / "chart"
        (chart / "templates").mkdir(parents=True, exist_ok=True)
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
        (chart / "templates/all.yaml").write_text(text + yamlio.dump_all(list(objects)))
        return Release(str(chart), "shop", **options)

    async def really(self, program, *arguments):
        ended = await run(program, arguments, kubeconfig.load([self.cluster.kubeconfig]))
        assert ended.code == 0, ended.output
        await self.cluster.advance(5)

    async def apply(self, *objects, flags=()):
        await self.really("kubectl", "apply", "-f", *self.manifests(*objects).files, *flags)

    async def plan(self, change, *, saved=False, viewer=False, edit=lambda snapshot: snapshot):
        if viewer:
            role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"}
            binding = {"metadata": {"generateName": "v"}, "roleRef": role, "subjects": [{"kind": "User", "name": "v"}]}
            await self.cluster.client().create(r.ROLEBINDINGS, binding, "default")
            await self.cluster.settle()
        client = read_only(self.cluster.client("v", ("system:authenticated",)) if viewer else self.cluster.client())
        redactor = Redactor()
        scope = {"context": "test", "default_namespace": "default", "namespaces": (), "wanted": await change.prepare()}
        snapshot = await read_snapshot(client, **scope, redactor=redactor, progress=lambda _: None)
        async with rehearsal(edit(snapshot), progress=lambda _: None) as copy:
            applied = await change.apply(copy, *((None, Redactor()) if saved else (client, redactor)))
            await copy.settle()
            self.pods, self.secrets = copy.objects(r.PODS), copy.objects(r.SECRETS)
        return applied


@pytest.fixture
async def source(tmp_path):
    async with Cluster(ClusterOptions(listen=True, nodes=[NodeSpec(name=n, zone=n) for n in "ab"])) as cluster:
        yield Source(cluster, tmp_path)


@pytest.mark.parametrize("server_side", [False, True])
@pytest.mark.long(but_every=2)
async def test_unchanged_manifests_write_nothing(source, server_side):
    objects = deployment(), resource("Secret", "login", stringData={"password": PASSWORD}, immutable=True)
    await source.apply(*objects, flags=[f"--server-side={server_side}"])
    change = source.manifests(*objects, server_side=server_side)
    assert written(await source.plan(change)) == {}
    applied = await source.plan(change, saved=True)
    assert written(applied) == {}
    assert "secret/login" in applied.caveats[0].text


async def test_a_chart_overrules_an_autoscaler_by_a_client_side_upgrade(source):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    bounds = {"scaleTargetRef": target, "minReplicas": 4, "maxReplicas": 9}
    autoscaler = plans.manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=bounds)
    is_helm_4 = (await run("helm", ["version", "--short"])).output.startswith("v4")
    chart = source.chart(plans.deployment("web", 1), autoscaler).chart
    await source.really("helm", "install", "shop", chart, *["--server-side=false"] * is_helm_4)
    await source.cluster.advance(60)
    change = source.chart(plans.deployment("web", 1, {"env": [{"name": "A", "value": "1"}]}), autoscaler)
    client, redactor = read_only(source.cluster.client()), Redactor()
    scope = {"context": "test", "default_namespace": "default", "namespaces": (), "wanted": await change.prepare()}
    snapshot = await read_snapshot(client, **scope, redactor=redactor, progress=lambda _: None)
    text = as_text(await make_plan(snapshot, change, redactor=redactor, source=client))
    assert "~ spec.replicas: 4 -> 1" in text
    assert "below the minReplicas 4 of horizontalpodautoscaler/web" in text


async def test_writes_reach_only_the_copy_and_without_values(source, monkeypatch):
    await source.apply(deployment(), resource("ConfigMap", "old"))
    monkeypatch.setenv("KUBECONFIG", str(source.cluster.kubeconfig))
    secret = resource("Secret", "login", stringData={"password": PASSWORD})
    applied = await source.plan(source.manifests(deployment(checksum="2"), secret, prune=True, selector="app=shop"))
    assert written(applied) == {"deployment/web": "changed", "secret/login": "created", "configmap/old": "deleted"}
    assert PASSWORD not in str(source.secrets)
    assert await source.cluster.client().get(r.CONFIGMAPS, "old", "default")


async def test_every_refusal_names_its_cause(source):
    quota = resource("ResourceQuota", "none", spec={"hard": {"services": "0"}})
    await source.apply(deployment(), quota, resource("Secret", "login"))
    change = source.manifests(
        deployment("other"),
        resource("Service", "web", spec={"ports": [{"port": 80}]}),
        resource("Secret", "login", stringData={"password": PASSWORD}, typo=1),
        resource("CronJob", "old", "batch/v1beta1"),
        budget(1),
        {**resource("ConfigMap", "lost"), "metadata": {"name": "lost", "namespace": "nowhere"}},
    )
    applied = await source.plan(change, edit=lambda s: replace(s, served=[x for x in s.served if x.group != "policy"]))
    assert refused(applied) == {
        "deployment/web": "immutable field",
        "service/web": "quota",
        "secret/login": "validation",
        "cronjob/old": "unknown API",
        "poddisruptionbudget/web": "unknown API",
        "configmap/lost": "missing namespace",
    }
    assert PASSWORD not in str(applied)


async def test_a_failure_without_a_request_is_not_lost(source):
    with pytest.raises(PlanError, match="no objects passed to apply"):
        await source.plan(source.manifests(deployment(), selector="app=other"))


async def test_the_last_of_duplicate_keys_wins(tmp_path):
    text = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: x, namespace: a, namespace: b}\n---\n"
    (tmp_path / "app.yaml").write_text(text)
    assert await Manifests([str(tmp_path)]).prepare() == ["b"]


async def test_a_crash_of_the_program_is_no_refusal(source, tmp_path, monkeypatch):
    (tmp_path / "kubectl").write_text("#!/bin/sh\nexit 2\n")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    with pytest.raises(PlanError, match="kubectl failed with exit code 2"):
        await source.plan(source.manifests(deployment()))


async def test_a_program_that_hangs_ends_the_plan(source, tmp_path, monkeypatch):
    (tmp_path / "kubectl").write_text("#!/bin/sh\nexec sleep 600\n")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(programs, "_DEADLINE_MINUTES", 0)
    with pytest.raises(PlanError, match="kubectl apply did not finish"):
        await source.plan(source.manifests(deployment()))


async def test_a_kustomization(source, tmp_path):
    change = Manifests(kustomization=str(tmp_path))
    with pytest.raises(PlanError, match="does not build"):
        await change.prepare()
    source.manifests(resource("ConfigMap", "new"))
    (tmp_path / "kustomization.yaml").write_text("{namespace: kube-public, bases: [app.yaml]}")
    assert await change.prepare() == ["kube-public"]
    assert written(await source.plan(change)) == {"configmap/new": "created"}


async def test_an_unchanged_upgrade_sees_real_secrets_and_values(source, monkeypatch):
    release = source.chart(deployment(checksum="{{ sha256sum $password }}{{ .Values.x }}"), text=SECRET)
    await source.really("helm", "install", "shop", release.chart, "--set=x=1")
    monkeypatch.setenv("HELM_KUBEAPISERVER", f"https://127.0.0.1:{source.cluster.address[1]}")
    applied = await source.plan(release)
    assert (written(applied), applied.caveats) == ({}, [])
    caveats = str((await source.plan(release, saved=True)).caveats)
    assert "checksum" in caveats
    assert "defaults" in caveats


@pytest.mark.parametrize("access", [{}, {"saved": True}, {"viewer": True}], ids=str)
@pytest.mark.long(but_every=3)
async def test_an_upgrade_removes_what_is_not_kept(source, access):
    kept = resource("ConfigMap", "kept", annotations={"helm.sh/resource-policy": "keep"})
    same = resource("Service", "web", spec={"ports": [{"port": 80}]}), resource("Secret", "tls", type="a/b")
    volumes = [{"name": "tls", "secret": {"secretName": "tls"}}]
    old = source.chart(deployment(volumes=volumes), kept, resource("ConfigMap", "old"), *same)
    await source.really("helm", "install", "shop", old.chart)
    applied = await source.plan(source.chart(deployment(container="new", volumes=volumes), *same), **access)
    unseen = {"secret/tls": "created"} if "viewer" in access else {}
    assert written(applied) == {"deployment/web": "changed", "configmap/old": "deleted", **unseen}
    assert {container["name"] for pod in source.pods for container in pod["spec"]["containers"]} == {"new"}


@pytest.mark.long
async def test_what_helm_refuses_by_itself(source):
    await source.apply(resource("ConfigMap", "theirs"))
    applied = await source.plan(source.chart(resource("ConfigMap", "theirs")))
    assert refused(applied) == {"configmap/theirs": "release ownership"}
    applied = await source.plan(source.chart(resource("CronJob", "old", "batch/v1beta1")))
    assert refused(applied) == {"cronjob/old": "unknown API"}
    applied = await source.plan(source.chart(deployment(), namespace="new"))
    assert refused(applied) == {"release/shop": "missing namespace"}


async def test_a_pending_release_is_refused(source):
    spec = pod_spec(restartPolicy="Never", nodeSelector={"no": "where"})
    release = source.chart(resource("Pod", "wait", annotations={"helm.sh/hook": "pre-install"}, spec=spec))
    installing = asyncio.create_task(source.really("helm", "install", "shop", release.chart))
    while not (await source.cluster.client().list(r.PODS))["items"]:
        await SystemClock().sleep(0.05)
    installing.cancel()
    await asyncio.wait([installing])
    (refusal,) = (await source.plan(release)).refusals
    assert "another operation" in refusal.message


async def test_a_chart_that_does_not_render_is_an_error(source):
    release = source.chart(text='{{ fail (print "not for " .Capabilities.KubeVersion.Version) }}')
    with pytest.raises(PlanError) as caught:
        await source.plan(release, edit=lambda s: replace(s, version={**s.version, "gitVersion": "v1.29.3"}))
    caught.match(r"does not render: .*not for v1\.29\.3")


async def test_a_chart_brings_its_namespace_and_definitions(source):
    release = source.chart(resource("Toy", "ball", "a.example/v1"), namespace="new", create_namespace=True)
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "a.example", "scope": "Namespaced", "names": {"kind": "Toy", "plural": "toys"}}
    crd = resource("CustomResourceDefinition", "toys.a.example", "apiextensions.k8s.io/v1")
    (source.directory / "chart/crds").mkdir()
    (source.directory / "chart/crds/toy.yaml").write_text(yamlio.dump({**crd, "spec": {**spec, "versions": [version]}}))
    assert set(written(await source.plan(release))) > {"namespace/new", "toy/ball"}


@pytest.mark.parametrize("kind", ["Job", "Pod"])
@pytest.mark.long(but_every=2)
async def test_hooks_run_in_virtual_time(source, kind):
    def chart(**fields):
        spec = pod_spec(restartPolicy="Never", **fields)
        hook = {"helm.sh/hook": "pre-install,post-install"}
        job = resource(
            "Job", "migrate", "batch/v1", hook, spec={"template": {"spec": spec}, "ttlSecondsAfterFinished": 0}
        )
        return source.chart(job if kind == "Job" else resource("Pod", "migrate", "v1", hook, spec=spec), deployment())

    assert written(await source.plan(chart())) == {"deployment/web": "created"}
    applied = await source.plan(chart(nodeSelector={"no": "where"}))
    assert (refused(applied), applied.written) == ({f"{kind.lower()}/migrate": "hook"}, {})
    if kind == "Job":
        applied = await source.plan(chart(priorityClassName="absent"))
        assert ("no PriorityClass" in applied.refusals[0].message, applied.caveats) == (True, [])


async def test_a_drain_waits_for_budgets_and_stops_at_unmanaged_pods(source):
    await source.apply(deployment(), budget(3))
    assert written(await source.plan(Drain(["a"]))) == {"node/a": "changed"}
    assert [pod["spec"]["nodeName"] for pod in source.pods] == ["b"] * 4
    await source.apply(budget(4), resource("Pod", "bare", spec=pod_spec(nodeName="b")))
    assert list(refused(await source.plan(Drain(["a"]))).values()) == ["disruption budget"] * 2
    assert refused(await source.plan(Drain(["b"]))) == {"pod/bare": "drain"}


async def test_pods_leave_a_lost_zone(source):
    await source.apply(deployment())
    await source.plan(LoseZone("a"))
    assert [pod["spec"]["nodeName"] for pod in source.pods].count("b") == 4


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (Drain(["c"]), 'nodes "c" not found'),
        (LoseZone("c"), "the zones are a, b"),
        (Manifests(["missing.yaml"]), "cannot read missing"),
        (Manifests(["missing.yaml"], prune=True), "needs --selector"),
        (Release("--help", "shop"), "cannot load the chart"),
        (Release("./chart", "shop", values=["missing.yaml"]), "cannot read missing"),
    ],
)
@pytest.mark.long(but_every=3)
async def test_bad_input_is_one_error(source, change, message):
    with pytest.raises(PlanError, match=message):
        await source.plan(change)


async def test_releases_outside_the_cluster_are_refused(monkeypatch):
    monkeypatch.setenv("HELM_DRIVER", "sql")
    with pytest.raises(PlanError, match="HELM_DRIVER=sql"):
        await Release("./chart", "shop").prepare()


async def test_cancellation_leaves_no_process_or_file(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    task = asyncio.create_task(run("sh", ["-c", 'sleep 600 & touch "$TMPDIR/$!.pid"; wait']))
    while not (marks := list(tmp_path.glob("*/*.pid"))):
        await SystemClock().sleep(0.02)
    task.cancel()
    await asyncio.wait([task])
    assert not list(tmp_path.iterdir())
    with pytest.raises(ProcessLookupError):
        os.kill(int(marks[0].stem), 0)


async def test_piped_values_reach_helm_in_order(source):
    pipes = [os.pipe(), os.pipe()]
    for (_, writer), values in zip(pipes, (b"{a: first, b: first}", b"{b: second}"), strict=True):
        os.write(writer, values)
        os.close(writer)
    named = resource("ConfigMap", "{{ .Values.a }}-{{ .Values.b }}")
    applied = await source.plan(source.chart(named, values=[f"/dev/fd/{reader}" for reader, _ in pipes]))
    for reader, _ in pipes:
        os.close(reader)
    assert written(applied) == {"configmap/first-second": "created"}
