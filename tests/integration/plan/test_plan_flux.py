"""Commits to a Flux repository, rendered by the real helm and kustomize and applied to a copy."""

import json
import subprocess
import sys

import pytest

from sextant._tools.plan.formats import FORMATS
from sextant._tools.plan.model import PlanError
from tests.support.gitops_plans import CHART, OWN_SOURCE, deployed, flux_object, kustomization, plan_of, release, writes
from tests.support.gitops_sources import archive, chart_files, commit, config_map, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest, service

pytestmark = needs_peer("helm", "kubectl")

APPS = {"cluster/apps.yaml": kustomization("apps"), "apps/.keep": "", **CHART}
CLAIM = manifest(
    "v1",
    "PersistentVolumeClaim",
    "data",
    spec={"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
)


def annotated(obj, annotations):
    return obj | {"metadata": obj["metadata"] | {"annotations": annotations}}


def reader(name):
    return deployment("web", 1, {"envFrom": [{"configMapRef": {"name": name}}]})


def job(**container):
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "app:1", **container}]}
    return manifest("batch/v1", "Job", "migrate", spec={"template": {"spec": pod}})


def encrypted(text):
    return manifest("v1", "Secret", "vars", stringData={"HOST": f"ENC[AES256_GCM,data:{text}]"}, sops={"mac": text})


async def plan(root, before, after, *, on_cluster=False, **options):
    commit(root, APPS | before)
    cluster = await deployed(root, **options) if on_cluster else None
    write_tree(root, after)
    return await plan_of(root, cluster, **options)


def problems(report):
    return {str(one.object): " ".join([one.message, *one.details]) for one in report.problems}


def unchecked(report):
    return {str(one.object or one.what): one.reason for one in report.not_checked}


def new_values(report, name):
    (write,) = (one for one in report.changes if str(one.object) == name)
    return {field.path: field.new for field in write.fields}


@pytest.mark.parametrize("on_cluster", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_release_is_upgraded_and_pruned(tmp_path, on_cluster):
    kept = annotated(config_map("kept"), {"helm.sh/resource-policy": "keep"})
    before = {"apps/web.yaml": release("web", deployment("web", 1, {"args": ["-v"]}), service("web"), CLAIM, kept)}
    after = {"apps/web.yaml": release("web", deployment("web", 1), service("web"))}
    report = await plan(tmp_path, before, after, on_cluster=on_cluster)
    assert writes(report) == {
        "helmrelease/web": "changed",
        "deployment/web": "changed",
        "persistentvolumeclaim/data": "deleted",
    }
    assert list(problems(report)) == ["persistentvolumeclaim/data"]
    assert [str(one.object) for one in report.restarts] == ["deployment/web"]


@pytest.mark.long
class TestKustomizations:
    @pytest.mark.parametrize("on_cluster", [False, True])
    async def test_a_removed_one_takes_its_releases_along(self, tmp_path, on_cluster):
        before = {
            "cluster/sync.yaml": kustomization("flux-system", path="./cluster", targetNamespace=None),
            "apps/web.yaml": release("web", config_map("inner")),
            "apps/kept.yaml": annotated(config_map("kept"), {"kustomize.toolkit.fluxcd.io/prune": "disabled"}),
            "cluster/other.yaml": kustomization("other", prune=False),
            "other/orphan.yaml": config_map("orphan"),
        }
        report = await plan(
            tmp_path, before, {"cluster/apps.yaml": "", "cluster/other.yaml": ""}, on_cluster=on_cluster
        )
        gone = ("kustomization/apps", "kustomization/other", "helmrelease/web", "configmap/inner")
        assert writes(report) == dict.fromkeys(gone, "deleted")
        assert not problems(report)

    async def test_an_object_that_moves_is_noted_but_not_pruned(self, tmp_path):
        after = {"apps/data.yaml": "", "cluster/other.yaml": kustomization("other"), "other/data.yaml": CLAIM}
        report = await plan(tmp_path, {"apps/data.yaml": CLAIM}, after)
        assert writes(report) == {"kustomization/other": "created", "persistentvolumeclaim/data": "changed"}
        assert [str(one.object) for one in report.notes] == ["persistentvolumeclaim/data"]

    async def test_patches_components_and_variables(self, tmp_path):
        patch = {"target": {"name": "a"}, "patch": '[{"op": "add", "path": "/data/patched", "value": "${WHO}"}]'}
        variables = {"substituteFrom": [{"kind": "ConfigMap", "name": "vars"}], "substitute": {"WHO": "inline"}}
        after = {
            "cluster/apps.yaml": kustomization("apps", patches=[patch], components=["../part"], postBuild=variables),
            "cluster/vars.yaml": kustomization("vars", targetNamespace="flux-system"),
            "vars/vars.yaml": config_map("vars", WHO="map", ZONE="east"),
            "part/kustomization.yaml": {"kind": "Component", "commonAnnotations": {"part": "here"}},
            "apps/values.yaml": {"not": "a manifest"},
            ".sourceignore": "values.yaml\n",
        }
        report = await plan(tmp_path, {"apps/a.yaml": config_map("a", zone="${ZONE}${TYPO}")}, after)
        expected = {"data.zone": "east", "data.patched": "inline", "metadata.annotations.part": "here"}
        assert new_values(report, "configmap/a") == expected
        assert any("TYPO" in note.message for note in report.notes)

    async def test_only_what_needs_an_encrypted_value_is_not_checked(self, tmp_path):
        variables = {"substituteFrom": [{"kind": "Secret", "name": "vars"}]}
        before = {
            "cluster/apps.yaml": kustomization("apps", postBuild=variables),
            "cluster/vars.yaml": kustomization("vars", targetNamespace="flux-system", decryption={"provider": "sops"}),
            "vars/vars.yaml": encrypted("one"),
            "apps/a.yaml": config_map("a", host="plain"),
        }
        after = {
            "vars/vars.yaml": encrypted("two"),
            "apps/a.yaml": config_map("a", host="${HOST}"),
            "apps/b.yaml": config_map("b"),
        }
        report = await plan(tmp_path, before, after)
        assert writes(report) == {"configmap/a": "changed", "configmap/b": "created"}
        assert unchecked(report) == {
            "configmap/a": "it uses the variable HOST, and secret/vars is encrypted",
            "secret/vars": "only the keys of its encrypted values can be read",
        }

    @pytest.mark.parametrize("force", [False, True])
    async def test_an_immutable_field_needs_force(self, tmp_path, force):
        before = {"cluster/apps.yaml": kustomization("apps", force=force), "apps/job.yaml": job()}
        later = {
            "cluster/later.yaml": kustomization("later", dependsOn=[{"name": "apps"}]),
            "later/a.yaml": config_map("a"),
        }
        report = await plan(tmp_path, before, {"apps/job.yaml": job(image="app:2"), **later})
        assert list(problems(report)) == ([] if force else ["job/migrate"])
        assert ("configmap/a" in writes(report)) == force
        assert ("kustomization/later" in unchecked(report)) != force

    @pytest.mark.parametrize(
        ("after", "message"),
        [
            ({"cluster/apps.yaml": kustomization("apps", path="typo")}, "the path typo does not exist"),
            ({"cluster/apps.yaml": kustomization("apps", prune="sure")}, "$.prune"),
            ({"cluster/apps.yaml": kustomization("apps", dependsOn=[{"name": "apps"}])}, "wait for each other"),
            ({"apps/a.yaml": encrypted("one")}, "spec.decryption is not set"),
            ({"apps/a.yaml": "a: ["}, "a.yaml"),
        ],
    )
    async def test_a_broken_one_is_a_problem_and_prunes_nothing(self, tmp_path, after, message):
        report = await plan(tmp_path, {"apps/a.yaml": config_map("a")}, after)
        assert message in problems(report)["kustomization/apps"]
        assert "configmap/a" not in writes(report)

    @pytest.mark.parametrize(
        ("spec", "reason"),
        [
            ({"suspend": True}, "suspended"),
            ({"kubeConfig": {}}, "another cluster"),
            ({"path": "../.."}, "outside the repository"),
            ({"sourceRef": {"kind": "GitRepository", "name": "team"}}, "gitrepository/team is not in the repository"),
        ],
    )
    async def test_one_that_cannot_be_followed_is_named(self, tmp_path, spec, reason):
        after = {"cluster/apps.yaml": kustomization("apps", **spec), "apps/a.yaml": ""}
        report = await plan(tmp_path, {"apps/a.yaml": config_map("a")}, after)
        assert reason in unchecked(report)["kustomization/apps"]
        assert writes(report) == {"kustomization/apps": "changed"}

    async def test_a_generated_artifact(self, tmp_path):
        copy = {"from": "@repo/apps/**", "to": "@artifact/moved/", "exclude": ["b.*"]}
        spec = {"sources": [OWN_SOURCE | {"alias": "repo"}], "artifacts": [{"name": "part", "copy": [copy]}]}
        generator = flux_object("", "ArtifactGenerator", "all", **spec) | {
            "apiVersion": "source.extensions.fluxcd.io/v1beta1"
        }
        apps = kustomization("apps", path="moved", sourceRef={"kind": "ExternalArtifact", "name": "part"})
        after = {"apps/a.yaml": config_map("a"), "apps/b.yaml": config_map("b")}
        report = await plan(tmp_path, {"cluster/generator.yaml": generator, "cluster/apps.yaml": apps}, after)
        assert writes(report) == {"configmap/a": "created"}


@pytest.mark.long
class TestReleases:
    @pytest.mark.parametrize("folder", ["apps", "operators"])
    async def test_a_new_api_must_come_from_another_kustomization(self, tmp_path, folder):
        before = {
            "cluster/operators.yaml": kustomization("operators"),
            "operators/.keep": "",
            "chart/crds/a.yaml": definition(),
        }
        after = {
            "apps/a.yaml": manifest("example.com/v1", "Widget", "a"),
            f"{folder}/operator.yaml": release("operator"),
        }
        report = await plan(tmp_path, before, after)
        assert list(problems(report)) == (["widget/a"] if folder == "apps" else [])
        assert ("widget/a" in writes(report)) == (folder == "operators")

    async def test_with_a_cluster_and_a_base_nested_ones_are_still_followed(self, tmp_path):
        before = {
            "apps/web.yaml": release("web", config_map("a")),
            "apps/outer.yaml": release("outer", kustomization("inner")),
            "inner/b.yaml": config_map("b"),
        }
        cluster = await deployed(commit(tmp_path, APPS | before))
        write_tree(tmp_path, {"apps/web.yaml": release("web"), "inner/b.yaml": ""})
        report = await plan_of(tmp_path, cluster, base="HEAD")
        assert writes(report) == {"helmrelease/web": "changed", "configmap/a": "deleted", "configmap/b": "deleted"}

    async def test_values_from_and_post_renderers(self, tmp_path):
        sources = [
            {"kind": "ConfigMap", "name": "values"},
            {"kind": "ConfigMap", "name": "values", "valuesKey": "size", "targetPath": "objects[0].spec.replicas"},
        ]
        renderers = [{"kustomize": {"images": [{"name": "app", "newTag": "two"}]}}]
        after = {
            "apps/values.yaml": config_map(
                "values", size="3", **{"values.yaml": json.dumps({"objects": [deployment("web")]})}
            ),
            "apps/web.yaml": release("web", values=None, valuesFrom=sources, postRenderers=renderers),
        }
        report = await plan(tmp_path, {"apps/web.yaml": release("web", deployment("web"))}, after)
        assert set(new_values(report, "deployment/web").values()) == {3, "app:two"}

    @pytest.mark.parametrize("event", ["pre-upgrade", "post-upgrade"])
    async def test_a_hook_runs_at_its_time(self, tmp_path, event):
        hook = annotated(job(envFrom=[{"configMapRef": {"name": "new"}}]), {"helm.sh/hook": event})
        after = {"apps/web.yaml": release("web", hook, config_map("new"))}
        report = await plan(tmp_path, {"apps/web.yaml": release("web")}, after)
        assert ("job/migrate" in problems(report)) == (event == "pre-upgrade")
        assert ("configmap/new" in writes(report)) == (event == "post-upgrade")

    @pytest.mark.parametrize("on_cluster", [False, True])
    async def test_a_new_release_name_loses_the_data(self, tmp_path, on_cluster):
        after = {"apps/db.yaml": release("db", CLAIM, releaseName="other")}
        report = await plan(tmp_path, {"apps/db.yaml": release("db", CLAIM)}, after, on_cluster=on_cluster)
        assert "the claim is deleted" in problems(report)["persistentvolumeclaim/data"]

    async def test_a_looked_up_password_stays_and_a_given_one_is_masked(self, tmp_path):
        template = """{{ $old := lookup "v1" "Secret" "default" "db" }}
{apiVersion: v1, kind: Secret, metadata: {name: db},
 stringData: {made: {{ randAlpha 20 }}, given: {{ .Values.word }} }}"""
        before = {"chart/templates/all.yaml": template, "apps/db.yaml": release("db", values={"word": "first-example"})}
        report = await plan(tmp_path, before, {"apps/db.yaml": release("db", values={"word": "second-example"})})
        assert list(new_values(report, "secret/db")) == ["data.given"]
        assert "-example" not in FORMATS["json"](report)

    async def test_a_release_that_the_cluster_has_is_left_alone(self, tmp_path):
        chart = chart_files("web") | {"templates/values.yaml": config_map("web", token="{{ randAlpha 20 }}")}
        mirrors = {"https://charts.test": str(write_tree(tmp_path / "charts", {"web-1.0.0.tgz": archive(chart)}))}
        wanted = {"spec": {"chart": "web", "sourceRef": {"kind": "HelmRepository", "name": "charts"}}}
        source = flux_object("source", "HelmRepository", "charts", url="https://charts.test")
        root = commit(
            tmp_path / "git", APPS | {"apps/web.yaml": release("web", chart=wanted), "apps/source.yaml": source}
        )
        cluster = await deployed(root, mirrors=mirrors)
        (live,) = next(found for resource, found in cluster.objects.items() if resource.kind == "HelmRelease")
        history = [{"status": "deployed", "chartVersion": "1.0.0"}]
        live["status"] = {"history": history, "conditions": [{"type": "Ready", "status": "True"}]}
        assert not writes(await plan_of(root, cluster, mirrors=mirrors))
        write_tree(root, {"apps/source.yaml": ""})
        report = await plan_of(root, cluster, mirrors=mirrors)
        assert "helmrepository/charts, which is deleted" in problems(report)["helmrelease/web"]


@pytest.mark.long
class TestTheBaseAsCluster:
    async def test_what_neither_commit_has_is_assumed(self, tmp_path):
        report = await plan(tmp_path, {"apps/web.yaml": reader("old")}, {"apps/web.yaml": reader("new")})
        assert not problems(report)
        assert set(unchecked(report)) == {"configmap/new"}

    async def test_a_route_may_lead_to_an_operators_service(self, tmp_path):
        path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "made", "port": {"name": "web"}}}}
        ingress = manifest("networking.k8s.io/v1", "Ingress", "web", spec={"rules": [{"http": {"paths": [path]}}]})
        report = await plan(tmp_path, {}, {"apps/web.yaml": ingress})
        assert not problems(report)
        assert "service/made" in unchecked(report)

    async def test_only_an_api_that_the_base_uses_may_be_served(self, tmp_path):
        before = {"apps/a.yaml": manifest("batch/v1beta1", "CronJob", "a")}
        after = {
            "apps/b.yaml": manifest("batch/v1beta1", "CronJob", "b"),
            "apps/c.yaml": manifest("batch/v9", "Job", "c"),
        }
        report = await plan(tmp_path, before, after)
        assert list(problems(report)) == ["job/c"]
        assert "cronjob/b" in unchecked(report)

    async def test_an_unchanged_release_is_hurt(self, tmp_path):
        before = {"apps/web.yaml": release("web", reader("a")), "apps/a.yaml": config_map("a")}
        assert list(problems(await plan(tmp_path, before, {"apps/a.yaml": ""}))) == ["deployment/web"]

    async def test_a_wrong_start_is_an_error(self, tmp_path):
        commit(tmp_path, {"cluster/a.yaml": config_map("a")})
        with pytest.raises(PlanError, match="it has no Kustomization"):
            await plan_of(tmp_path)
        with pytest.raises(PlanError, match="no revision typo"):
            await plan_of(tmp_path, base="typo")

    def test_the_command_needs_no_cluster(self, tmp_path):
        write_tree(commit(tmp_path, APPS | {"apps/data.yaml": CLAIM}), {"apps/data.yaml": ""})
        command = [sys.executable, "-m", "sextant", "plan", "--gitops=cluster", "--base=main", "--offline"]
        ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert (ended.returncode, "the claim is deleted" in ended.stdout) == (1, True), ended.stderr
        assert "Rendering the commit" in ended.stderr


@pytest.mark.parametrize("branch", ["develop", "1.x"])
async def test_a_sources_branch_is_never_taken_for_a_tag(tmp_path, branch):
    source = flux_object("source", "GitRepository", "flux-system", url="https://git.test/own", ref={"branch": branch})
    report = await plan(tmp_path, {"cluster/source.yaml": source}, {"apps/a.yaml": config_map("a")})
    assert writes(report) == {"configmap/a": "created"}
    assert not report.not_checked


@pytest.mark.parametrize(
    ("edits", "cause"),
    [
        (
            {
                "apps/logo.png": "x",
                "apps/kustomization.yaml": {"configMapGenerator": [{"name": "a", "files": ["logo.png"]}]},
            },
            "logo.png: no such file",
        ),
        ({".sourceignore": "a.yaml", "apps/kustomization.yaml": {"resources": ["a.yaml"]}}, "a.yaml: no such file"),
        ({"docs/.sourceignore": "*.txt", "apps/.sops.yaml": "creation_rules: []"}, ".sops.yaml"),
    ],
)
async def test_a_source_lacks_the_files_that_flux_ignores(tmp_path, edits, cause):
    commit(tmp_path, {"cluster/apps.yaml": kustomization("apps"), "apps/a.yaml": config_map("a")})
    [problem] = (await plan_of(write_tree(tmp_path, edits))).problems
    assert cause in problem.details[0]


@pytest.mark.parametrize(
    ("settings", "in_base", "is_refused"),
    [
        ({}, {}, True),
        ({}, {"older": 1}, False),
        ({"install": {"serverSideApply": False}}, {}, False),
        ({"upgrade": {"serverSideApply": "disabled"}}, {}, False),
        ({"install": {"serverSideApply": False}, "upgrade": {"serverSideApply": "enabled"}}, {}, True),
    ],
)
async def test_an_unknown_field_is_refused_if_a_release_is_applied_by_the_server(
    tmp_path, settings, in_base, is_refused
):
    commit(tmp_path, CHART | {"cluster/web.yaml": release("web", config_map("a") | in_base, **settings)})
    edit = {"cluster/web.yaml": release("web", config_map("a") | {"unknown": 1}, **settings)}
    report = await plan_of(write_tree(tmp_path, edit))
    assert bool(report.problems) == is_refused
    assert any("last applied is unknown" in text for text in report.assumptions) == (is_refused and not settings)
