"""Changes that the cluster accepts, but that do not take effect as written, or that undo the work of others."""

import pytest

from sextant._shared.kube.client import kubeconfig
from sextant._tools.plan.changes.helm import Release
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.changes.programs import run
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.source import read_only, read_snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes
from tests.support.gitops_sources import write_tree
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest, service

pytestmark = [pytest.mark.ci, needs_peer("helm", "kubectl")]


class Source:
    """A cluster that the real kubectl and helm fill."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory

    def file(self, obj):
        return str(write_tree(self.directory, {"app.yaml": obj}) / "app.yaml")

    async def run(self, program, *arguments):
        ended = await run(program, arguments, kubeconfig.load([self.cluster.kubeconfig]))
        assert ended.code == 0, ended.output
        await self.cluster.advance(5)

    async def apply(self, obj, *flags):
        await self.run("kubectl", "apply", "-f", self.file(obj), *flags)

    async def plan(self, change):
        change = Manifests([self.file(change)]) if isinstance(change, dict) else change
        client, redactor = read_only(self.cluster.client()), Redactor()
        scope = {"context": "test", "default_namespace": "default", "namespaces": (), "wanted": await change.prepare()}
        snapshot = await read_snapshot(client, **scope, redactor=redactor, progress=lambda _: None)
        return await make_plan(snapshot, change, redactor=redactor, source=client)


@pytest.fixture
async def source(tmp_path):
    async with Cluster(ClusterOptions(listen=True, nodes=default_nodes(1))) as cluster:
        yield Source(cluster, tmp_path)


def said(entries):
    return [entry.message for entry in entries]


def settings(**data):
    return manifest("v1", "ConfigMap", "settings", data=data)


async def test_an_edit_that_the_change_overwrites_is_named(source):
    await source.apply(settings(filled="empty", own="1"))
    patch = '{"data": {"filled": "by a job", "added": "stays"}}'
    await source.run("kubectl", "patch", "configmap/settings", "--field-manager=job", "--patch", patch)
    report = await source.plan(settings(filled="empty", own="2"))
    assert said(report.notes) == ["the change overwrites what job has set: data.filled"]
    assert not (await source.plan(settings(filled="by a job", own="2"))).notes


async def test_the_creators_fields_are_no_edits(source):
    await source.run("kubectl", "create", "--save-config", "-f", source.file(settings(a="1", b="1")))
    assert not (await source.plan(settings(a="2", b="1"))).notes
    await source.apply(settings(a="2", b="1"))
    assert not (await source.plan(settings(a="2", b="2"))).notes


async def test_a_first_apply_keeps_a_renamed_container(source):
    await source.run("kubectl", "create", "-f", source.file(deployment("web", 1)))
    assert not (await source.plan(deployment("web", 1, {"image": "app:2"}))).notes
    report = await source.plan(deployment("web", 1, {"name": "renamed"}))
    assert said(report.notes) == ["it keeps spec.template.spec.containers[main], which the manifest does not have"]


@pytest.mark.parametrize("owner_exists", [False, True])
async def test_an_object_of_a_missing_owner_is_collected(source, owner_exists):
    account = await source.cluster.client().call("GET", "/api/v1/namespaces/default/serviceaccounts/default")
    uid = account["metadata"]["uid"] if owner_exists else "from-another-cluster"
    owner = {"apiVersion": "v1", "kind": "ServiceAccount", "name": "default", "uid": uid}
    report = await source.plan(settings() | {"metadata": {"name": "settings", "ownerReferences": [owner]}})
    assert ["the garbage collector deletes it" in text for text in said(report.problems)] == [True] * (not owner_exists)


async def test_a_replica_set_keeps_its_pods(source):
    await source.apply(deployment("web", 1, kind="ReplicaSet"))
    report = await source.plan(deployment("web", 1, {"image": "app:2"}, "ReplicaSet"))
    assert said(report.notes) == ["pods keep their old template, since a ReplicaSet does not replace running pods"]


async def test_a_stateful_set_does_not_roll_past_a_broken_pod(source):
    await source.apply(deployment("db", 1, {"readinessProbe": {"exec": {"command": ["false"]}}}, "StatefulSet"))
    report = await source.plan(deployment("db", 1, kind="StatefulSet"))
    assert said(report.notes) == [
        "pods keep their old template, since its rollout waits until db-0 is ready or deleted"
    ]


async def test_reused_values_hide_the_new_defaults(source):
    def chart(**defaults):
        files = {"Chart.yaml": {"apiVersion": "v2", "name": "web", "version": "1.0.0"}, "values.yaml": defaults}
        files["templates/all.yaml"] = settings(all="{{ .Values.tag }} {{ .Values.mode }} {{ .Values.own }}")
        return str(write_tree(source.directory / "chart", files))

    await source.run("helm", "install", "web", chart(tag="v1", own="a"), "--set=own=mine")
    assert not (await source.plan(Release(chart(tag="v1", own="a"), "web", reuse_values=True))).notes
    newer = chart(mode="fast", own="b", tag="v2")
    report = await source.plan(Release(newer, "web", reuse_values=True))
    assert said(report.notes) == [
        "--reuse-values keeps the old chart's defaults, and ignores the new ones of mode, tag"
    ]
    assert not (await source.plan(Release(newer, "web", set=["own=mine"]))).notes


async def test_a_policy_that_forbids_removing_a_finalizer_leaves_the_deletion_waiting(source):
    labelled = {"labels": {"set": "a"}}
    widget = manifest("example.com/v1", "Widget", "db")
    widget["metadata"] |= labelled | {"finalizers": ["example.com/cleanup"]}
    rule = {"apiGroups": ["example.com"], "apiVersions": ["*"], "resources": ["widgets"], "operations": ["UPDATE"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "false", "reason": "Forbidden"}],
    }
    binding = {"policyName": "frozen", "validationActions": ["Deny"]}
    for obj in (
        definition(),
        widget,
        manifest("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", "frozen", spec=policy),
        manifest("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", "frozen", spec=binding),
    ):
        await source.apply(obj)
    kept = source.file(settings() | {"metadata": {"name": "settings"} | labelled})
    report = await source.plan(
        Manifests([kept], prune=True, selector="set=a", prune_allowlist=["example.com/v1/Widget"])
    )
    assert [problem.details for problem in report.problems] == [("It waits for the finalizer example.com/cleanup.",)]


async def test_a_custom_resource_that_nothing_selects_is_named(source):
    def widget(name, **labels):
        return manifest("example.com/v1", "Widget", name) | {"metadata": {"name": name, "labels": labels}}

    shelves = definition() | {"metadata": {"name": "shelves.example.com"}}
    shelves["spec"]["names"] = {"plural": "shelves", "kind": "Shelf"}
    shelf = manifest("example.com/v1", "Shelf", "main", spec={"widgetSelector": {"matchLabels": {"team": "a"}}})
    for obj in (
        definition(),
        shelves,
        shelf,
        widget("ignored"),
        *(widget(name, team="a") for name in ("shown", "other")),
    ):
        await source.apply(obj)
    for harmful in (widget("new"), widget("shown", team="b")):
        assert said((await source.plan(harmful)).notes) == ["is not selected by shelf/main"]
    for harmless in (widget("new", team="a"), widget("ignored", team="b")):
        assert not (await source.plan(harmless)).notes


@pytest.mark.parametrize("tool", ["kubectl", "helm"])
async def test_a_client_side_merge_misses_a_second_port_of_the_same_number(source, tool):
    def dns(target):
        return service(
            "dns",
            ports=[{"name": one.lower(), "port": 53, "protocol": one, "targetPort": target} for one in ("UDP", "TCP")],
        )

    def change(target):
        files = {"Chart.yaml": {"apiVersion": "v2", "name": "dns", "version": "1.0.0"}, "templates/a.yaml": dns(target)}
        return Release(str(write_tree(source.directory / "chart", files)), "dns") if tool == "helm" else dns(target)

    if tool == "helm":
        is_helm_4 = (await run("helm", ["version", "--short"])).output.startswith("v4")
        await source.run("helm", "install", "dns", change(53).chart, *["--server-side=false"] * is_helm_4)
    else:
        await source.apply(dns(53))
    assert not (await source.plan(change(53))).notes
    assert said((await source.plan(change(5353))).notes) == ["its port 53/TCP does not become what the manifest says"]
