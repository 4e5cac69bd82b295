"""A refusal names its cause and quotes no secret, and none is lost or invented."""

import asyncio
import sys
import traceback
from dataclasses import replace

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.status import bad_request
from sextant._shared.kube.client import kubeconfig
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.front import Front
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.changes.programs import Exit, run
from sextant._tools.plan.changes.refusals import refusal_of, refusals_in, without_documents
from sextant._tools.plan.formats import as_json, as_text
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest, service, snapshot_of

WEB = ObjectRef("Deployment", "default", "web", "apps")


@pytest.fixture(scope="module")
def snapshot():
    return asyncio.run(snapshot_of(deployment("web", 1), manifest("v1", "Secret", "db", data={"pw": "YQ=="}), nodes=1))


async def plan(snapshot, change):
    await change.prepare()
    return await make_plan(snapshot, change, redactor=Redactor())


def written(path, *objects):
    path.parent.mkdir(exist_ok=True)
    path.write_text(yamlio.dump_all(list(objects)))
    return str(path)


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        (r'patch: Invalid value: "{\"a\":\"\\\": hunter2\"}": unknown field "b[0]"', 'patch: unknown field "b[0]"'),
        ('patch: Invalid value: "map[a:hunter2]": not a map[string]string', "patch: not a map[string]string"),
        ('[a: Invalid value: {"b":"}: hunter2"}: immutable, c[0]: Required]', "[a: immutable, c[0]: Required]"),
        ('a: Invalid value: core.PodSpec{Args:[]string{"hunter2"}}: immutable', "a: Invalid value: ...: immutable"),
        ("map: map[value:hunter2] does not contain merge key: name", "map: ... does not contain merge key: name"),
        ('a: Invalid value: "Web": must be lower case', 'a: Invalid value: "Web": must be lower case'),
    ],
)
def test_a_refusal_keeps_its_reason_and_quotes_no_document(message, shown):
    assert refusal_of(WEB, bad_request(message)).message == shown


@pytest.mark.parametrize(
    "message",
    [
        "error converting YAML to JSON: yaml: unknown anchor 'hunter2' referenced",
        "yaml: line 3: cannot unmarshal !!str `hunter2` into int",
        'failed parsing --set data: key "hunter2" has no value',
        "loading KV pairs: literal sources [a=hunter2 b]: invalid literal source b, expected key=value",
    ],
)
def test_the_errors_of_programs_quote_no_input(message):
    assert "hunter2" not in without_documents(message)


@needs_peer("kubectl")
@pytest.mark.parametrize("value", ["*hunter2", "!!int hunter2", "&hunter2 [*hunter2]"])
async def test_malformed_yaml_is_named_by_its_line(tmp_path, value):
    (tmp_path / "a.yaml").write_text(f"kind: Secret\nstringData:\n  a: {value}\n")
    with pytest.raises(PlanError, match="line 3") as caught:
        await Manifests([str(tmp_path / "a.yaml")]).prepare()
    assert "hunter2" not in "".join(traceback.format_exception(caught.value)).replace(str(tmp_path), "")


def test_an_object_without_a_release_brings_a_hint_to_render_the_chart():
    start = 'Service "a" in namespace "b" exists and cannot be imported into the current release: '
    assert "helm template" in refusals_in(start + 'missing key "meta.helm.sh/release-name"')[0].message
    assert "helm template" not in refusals_in(start + 'key "meta.helm.sh/release-name" must equal "c"')[0].message


@needs_peer("kubectl")
@pytest.mark.long
@pytest.mark.parametrize("server_side", [False, True])
async def test_each_refusal_is_listed_with_its_cause(snapshot, tmp_path, server_side):
    env = [{"name": "DSN", "value": "hunter2"}, {"name": "PORT", "value": 80}]
    objects = [deployment("web", 1, {"env": env}), manifest("v1", "Secret", "db", data={"pw": "not base64!"})]
    objects += [service("twice", type="Wrong"), service("twice")]
    report = await plan(snapshot, Manifests([written(tmp_path / "a.yaml", *objects)], server_side=server_side))
    causes = {entry.object.name: entry.details[0] for entry in report.problems}
    assert "hunter2" not in as_json(report)
    assert "].value: expected string, got " in causes["web"]
    assert "base64" in causes["db"]
    assert "Wrong" in causes["twice"]


@pytest.mark.long
async def test_a_lost_connection_says_nothing_about_the_change(snapshot):
    async with rehearsal(snapshot) as copy:
        front = Front(copy, None, Redactor(), "")
        for output in ('error: Patch "https://127.0.0.1:4/api": EOF', "Unable to connect to the server: timeout"):
            with pytest.raises(PlanError, match="lost its connection"):
                front.result(Exit(1, output), WEB, "kubectl")
        assert front.result(Exit(1, "error: cannot create the patch"), WEB, "kubectl").refusals


@needs_peer("kubectl")
@pytest.mark.long
async def test_kustomizations_and_files_combine_in_any_order(snapshot, tmp_path):
    folders = {
        "apps": [manifest("example.com/v1", "Widget", "a")],
        "infra": [definition(), manifest("v1", "Namespace", "shop")],
    }
    for name, objects in folders.items():
        written(tmp_path / name / "all.yaml", *objects)
        written(tmp_path / name / "kustomization.yaml", {"namespace": "shop", "resources": ["all.yaml"]})
    files = [written(tmp_path / "b.yaml", manifest("v1", "ConfigMap", "b"))]
    report = await plan(snapshot, Manifests(files, [str(tmp_path / name) for name in folders]))
    assert report.problems == []
    assert {write.object.name for write in report.changes} == {"a", "b", "shop", "widgets.example.com"}


@needs_peer("kubectl")
@pytest.mark.long
@pytest.mark.parametrize(("version", "refused"), [("v1.33.2", ["new", "web"]), ("v1.35.0", [])])
async def test_a_field_is_refused_if_the_cluster_is_too_old_for_it(snapshot, tmp_path, version, refused):
    file = written(tmp_path / "a.yaml", *(deployment(name, 0, hostnameOverride="a") for name in ("new", "web")))
    report = await plan(replace(snapshot, version={"gitVersion": version}), Manifests([file]))
    assert [entry.object.name for entry in report.problems] == refused
    assert all("has no field spec.template.spec.hostnameOverride" in entry.details[0] for entry in report.problems)


@needs_peer("kubectl")
@pytest.mark.long
@pytest.mark.parametrize(("version", "is_named"), [("v1.30.9-eks-1", True), ("v1.31.0", False), ("v0.0.0", False)])
async def test_the_fields_of_a_very_old_cluster_are_not_checked(snapshot, tmp_path, version, is_named):
    file = written(tmp_path / "a.yaml", deployment("new", 0))
    report = await plan(replace(snapshot, version={"gitVersion": version}), Manifests([file]))
    assert ("fields too new for the cluster" in [one.what for one in report.not_checked]) == is_named


@needs_peer("kubectl")
@pytest.mark.long
async def test_what_was_not_compared_is_not_called_unchanged(tmp_path):
    crd = definition()
    crd["metadata"]["name"] = "applications.argoproj.io"
    crd["spec"] |= {"group": "argoproj.io", "names": {"plural": "applications", "kind": "Application"}}
    objects = manifest("argoproj.io/v1", "Application", "a"), manifest("v1", "Secret", "db", data={"pw": "YQ=="})
    saved = await snapshot_of(crd, *objects, nodes=1)
    objects[1]["data"] = {"pw": "Yg=="}
    report = await plan(saved, Manifests([written(tmp_path / "a.yaml", *objects)]))
    assert as_text(report).endswith("Plan: not fully checked. Not checked: what Applications deploy, Secrets' values.")


@needs_peer("helm")
@pytest.mark.long
async def test_a_releases_objects_in_other_namespaces_are_copied(tmp_path):
    elsewhere = manifest("v1", "ConfigMap", "a")
    elsewhere["metadata"]["namespace"] = "kube-system"
    written(tmp_path / "Chart.yaml", {"apiVersion": "v2", "name": "shop", "version": "1.0.0"})
    written(tmp_path / "templates/a.yaml", elsewhere)
    async with Cluster(ClusterOptions(listen=True)) as cluster:
        config = kubeconfig.load([cluster.kubeconfig])
        assert (await run("helm", ["install", "shop", str(tmp_path)], config)).code == 0
        arguments = ["-m", "sextant", "plan", "-n", "default", "--release", "shop", "--chart", str(tmp_path)]
        assert (await run(sys.executable, arguments, config)).output.endswith("Plan: no changes.\n")
