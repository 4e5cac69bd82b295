"""Commits whose effect a plan cannot see in full, or could overlook. None may pass as harmless."""

from dataclasses import replace

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._tools.plan.formats import as_json
from sextant._tools.plan.gitops.argo.specs import FINALIZER
from tests.support.argo_cd import URL, annotated, application
from tests.support.gitops_plans import CHART, deployed, flux_object, kustomization, plan_of, release, writes
from tests.support.gitops_sources import commit, config_map, git, write_tree
from tests.support.peers import needs_peer
from tests.support.plan_clouds import add
from tests.support.plans import manifest

pytestmark = [pytest.mark.long, needs_peer("helm", "kubectl")]


def checkout(root, contents):
    git(commit(root, contents), "remote", "add", "origin", URL)
    return root


def unchecked(report):
    return {str(one.object) for one in report.not_checked}


async def test_the_inputs_of_an_unrendered_part_change(tmp_path):
    private = {"repoURL": "https://charts.test", "chart": "web"}
    with_values = [private | {"helm": {"valueFiles": ["$git/values.yaml"]}}, {"repoURL": URL, "ref": "git"}]
    absent = [{"kind": "Secret", "name": "absent"}]
    before = {
        "cluster/shop.yaml": application(sources=with_values),
        "cluster/same.yaml": application("same", sources=[private]),
        "cluster/web.yaml": release("web", valuesFrom=absent),
        "cluster/far.yaml": kustomization("far", kubeConfig={}),
        "cluster/outer.yaml": kustomization("outer", postBuild={"substituteFrom": absent}),
        "outer/inner.yaml": kustomization("inner", path="far", namePrefix="${PREFIX}"),
        "far/a.yaml": config_map("a"),
        "values.yaml": "size: 1",
    }
    cluster = await deployed(checkout(tmp_path, CHART | before))
    write_tree(tmp_path, {"values.yaml": "size: 2", "chart/templates/all.yaml": "", "far/a.yaml": config_map("b")})
    report = await plan_of(tmp_path, cluster, base="HEAD")
    assert unchecked(report) == {"application/shop", "helmrelease/web", "kustomization/far", "kustomization/inner"}


async def test_what_is_deleted_is_outside_the_copy(tmp_path):
    far = application("far", destination={"name": "other", "namespace": "argocd"})
    far["metadata"]["finalizers"] = [FINALIZER]
    before = {
        "cluster/far.yaml": far,
        **{f"cluster/{name}.yaml": kustomization(name) for name in ("gone", "smaller")},
        **{f"{name}/a.yaml": config_map(name) for name in ("far", "gone", "smaller")},
    }
    whole = await deployed(checkout(tmp_path, before))
    objects = {key: [obj for obj in found if meta.namespace(obj) != "default"] for key, found in whole.objects.items()}
    part = replace(whole, namespaces=("argocd", "flux-system"), objects=objects)
    write_tree(tmp_path, {"cluster/far.yaml": "", "cluster/gone.yaml": "", "smaller/a.yaml": ""})
    assert {"kustomization/gone", "configmap/smaller"} <= unchecked(await plan_of(tmp_path, part, base="HEAD"))
    assert "in another cluster" in as_json(await plan_of(tmp_path, whole, base="HEAD"))


async def test_turning_pruning_on_deletes_what_was_left(tmp_path):
    before = {
        "cluster/a.yaml": application(prune=False),
        "shop/a.yaml": config_map("a"),
        "shop/b.yaml": config_map("b"),
    }
    cluster = await deployed(checkout(tmp_path, before))
    write_tree(commit(tmp_path, {"shop/b.yaml": ""}), {"cluster/a.yaml": application()})
    assert writes(await plan_of(tmp_path, cluster, base="HEAD")).get("configmap/b") == "deleted"


async def test_settings_that_rendering_does_not_use(tmp_path):
    def tree(word):
        return {
            "cluster/own.yaml": flux_object("source", "GitRepository", "flux-system", url=f"https://{word}.test/a"),
            "cluster/login.yaml": flux_object("source", "HelmRepository", "login", secretRef={"name": word}),
            "cluster/pace.yaml": flux_object("source", "HelmRepository", "pace", interval=f"{len(word)}m"),
            "cluster/web.yaml": release("web", serviceAccountName=word),
            "cluster/shop.yaml": application(project=word),
            "shop/a.yaml": config_map("a"),
        }

    report = await plan_of(write_tree(checkout(tmp_path, CHART | tree("one")), tree("three")))
    expected = {"gitrepository/flux-system", "helmrepository/login", "helmrelease/web", "application/shop"}
    assert unchecked(report) - {"None"} == expected


async def test_a_value_from_a_secrets_file_is_masked(tmp_path):
    def values(word):
        secret = manifest("v1", "Secret", "values", stringData={"values.yaml": f"db:\n  word: {word}-example\n"})
        return {"cluster/values.yaml": secret}

    before = {
        "chart/templates/all.yaml": config_map("a", word="{{ .Values.db.word }}"),
        "cluster/web.yaml": release("web", valuesFrom=[{"kind": "Secret", "name": "values"}]),
    }
    report = await plan_of(write_tree(checkout(tmp_path, CHART | before | values("first")), values("second")))
    assert "configmap/a" in writes(report)
    assert "-example" not in as_json(report)


async def test_an_old_cycle_is_not_the_commits_problem(tmp_path):
    before = {"cluster/apps.yaml": kustomization("apps", dependsOn=[{"name": "apps"}]), "apps/a.yaml": config_map("a")}
    assert not (await plan_of(checkout(tmp_path, before))).problems


async def test_projects_settings_and_delete_hooks_are_named_where_they_apply(tmp_path):
    def project(name, namespace):
        spec = {"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": namespace}]}
        return manifest("argoproj.io/v1alpha1", "AppProject", name, spec=spec)

    settings = config_map("argocd-cm", **{"resource.exclusions": "- kinds: [ServiceAccount]"})
    settings["metadata"]["namespace"] = "argocd"
    removed = {
        "cluster/hooked.yaml": release("hooked", annotated(config_map("a"), "helm.sh", hook="pre-delete")),
        "cluster/plain.yaml": release("plain", config_map("b")),
        "cluster/old.yaml": application("old"),
    }
    before = {"cluster/cm.yaml": settings, "old/a.yaml": annotated(config_map("a"), hook="PostDelete")}
    for name, namespace in (("open", "*"), ("narrow", "other"), ("idle", "other")):
        before[f"cluster/{name}.yaml"] = application(name, project=name)
        before[f"cluster/{name}-project.yaml"] = project(name, namespace)
        before[f"{name}/a.yaml"] = config_map(name)
    added = {"open/b.yaml": manifest("v1", "ServiceAccount", "b"), "narrow/b.yaml": config_map("b")}
    write_tree(checkout(tmp_path, CHART | before | removed), added | dict.fromkeys(removed, ""))
    assert {(str(one.object), one.what) for one in (await plan_of(tmp_path)).not_checked if one.object} == {
        ("helmrelease/hooked", "delete hooks"),
        ("application/old", "delete hooks"),
        ("application/narrow", "AppProjects"),
        ("application/open", "Argo CD's settings"),
    }


async def test_a_commit_reads_only_the_shared_configmaps_of_the_cluster(tmp_path):
    before = {"cluster/web.yaml": release("web"), "cluster/apps.yaml": kustomization("apps"), "apps/.keep": ""}
    cluster = await deployed(checkout(tmp_path, CHART | before))
    for namespace in ("default", "flux-system"):
        add(cluster, CONFIGMAPS, {"metadata": {"name": "site", "namespace": namespace}, "data": {"WORD": "internal"}})
    site = {"kind": "ConfigMap", "name": "site"}
    after = {
        "chart/templates/all.yaml": config_map("{{ .Values.word }}"),
        "cluster/web.yaml": release("web", valuesFrom=[site | {"valuesKey": "WORD", "targetPath": "word"}]),
        "cluster/apps.yaml": kustomization("apps", postBuild={"substituteFrom": [site]}),
        "apps/source.yaml": flux_object("source", "GitRepository", "far", url="https://git.test/${WORD}"),
        "apps/far.yaml": kustomization("far", sourceRef={"kind": "GitRepository", "name": "far"}),
    }
    report = await plan_of(write_tree(tmp_path, after), cluster)
    assert "internal" not in as_json(report)
    assert {"helmrelease/web", "gitrepository/far"} <= unchecked(report)
    shared = await plan_of(tmp_path, cluster, shared_configmaps=["default/site"])
    assert "configmap/internal" in writes(shared)
    assert "git.test/internal" not in as_json(shared)


async def test_a_missing_input_may_come_with_a_changed_part_that_is_not_rendered(tmp_path):
    def private(path):
        return {"cluster/far.yaml": application("far", sources=[{"repoURL": "https://git.test/a", "path": path}])}

    cluster = await deployed(checkout(tmp_path, CHART | private("old") | {"cluster/web.yaml": release("web")}))
    after = {
        "cluster/web.yaml": release("web", valuesFrom=[{"kind": "ConfigMap", "name": "values"}]),
        "cluster/api.yaml": release("api", dependsOn=[{"name": "db"}]),
    }
    needy = {"helmrelease/web", "helmrelease/api"}
    certain = await plan_of(write_tree(tmp_path, after), cluster, base="HEAD")
    assert {str(one.object) for one in certain.problems} == needy
    doubtful = await plan_of(write_tree(tmp_path, private("new")), cluster, base="HEAD")
    assert not doubtful.problems
    assert needy <= unchecked(doubtful)


async def test_schema_validation_is_off_for_one_action_only(tmp_path):
    off = {"disableSchemaValidation": True}
    checkout(tmp_path, CHART | {f"cluster/{name}.yaml": release(name) for name in "ab"})
    one = release("a", config_map("a"), install=off)
    both = release("b", config_map("b"), install=off, upgrade=off)
    write_tree(tmp_path, {"cluster/a.yaml": one, "cluster/b.yaml": both})
    report = await plan_of(tmp_path)
    assert [part.object.name for part in report.not_checked if part.what == "a part of a chart"] == ["a"]


@pytest.mark.parametrize(
    "owner",
    [
        kustomization("shop", sourceRef={"kind": "OCIRepository", "name": "flux-system"}),
        kustomization("shop", path="other", sourceRef={"kind": "GitRepository", "name": "mirror"}),
        application(),
        application(source={"repoURL": "https://mirror.test/a", "path": "."}),
    ],
)
async def test_a_part_that_is_not_located_may_read_any_file_that_no_other_reads(tmp_path, owner):
    before = {"cluster/shop.yaml": owner, "cluster/other.yaml": kustomization("other")}
    checkout(tmp_path, before | {"other/a.yaml": config_map("a"), "deploy/shop/b.yaml": config_map("b")})
    report = await plan_of(write_tree(tmp_path, {"deploy/shop/b.yaml": config_map("c")}))
    (gap,) = report.not_checked
    assert gap.object.name == "shop"
    assert "deploy/shop/b.yaml" in gap.reason


async def test_a_file_of_a_rendered_part_is_no_gap_of_one_that_is_not_located(tmp_path):
    before = {f"cluster/{name}.yaml": kustomization(name) for name in ("absent", "other")}
    checkout(tmp_path, before | {"other/a.yaml": config_map("a")})
    report = await plan_of(write_tree(tmp_path, {"other/b.yaml": config_map("b")}))
    assert (writes(report), report.not_checked) == ({"configmap/b": "created"}, [])


@pytest.mark.parametrize("removed", ["one", "two"])
async def test_an_object_that_another_kustomization_declares_is_not_deleted_for_good(tmp_path, removed):
    before = {f"cluster/{name}.yaml": kustomization(name, path="shop") for name in ("one", "two")}
    checkout(tmp_path, before | {"shop/a.yaml": config_map("a")})
    report = await plan_of(write_tree(tmp_path, {f"cluster/{removed}.yaml": ""}))
    assert writes(report) == {f"kustomization/{removed}": "deleted"}
    assert "then creates it again" in as_json(report)


async def test_a_hook_that_is_created_anew_is_not_deleted(tmp_path):
    metadata = {"name": "a", "namespace": "default", "annotations": {"helm.sh/hook": "post-install,post-upgrade"}}
    hook = {"apiVersion": "example.test/v1", "kind": "Route", "metadata": metadata}
    checkout(tmp_path, CHART | {"cluster/web.yaml": release("web", hook)})
    report = await plan_of(write_tree(tmp_path, {"cluster/web.yaml": release("web", hook, config_map("a"))}))
    assert writes(report)["configmap/a"] == "created"
    assert "custom resource is deleted" not in as_json(report)


async def test_a_refused_statefulset_names_its_changed_immutable_field(tmp_path):
    def database(service):
        template = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db:1"}]}}
        spec = {"serviceName": service, "selector": {"matchLabels": {"app": "db"}}, "template": template}
        return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}

    checkout(tmp_path, {"cluster/db.yaml": kustomization("db"), "db/a.yaml": database("one")})
    report = await plan_of(write_tree(tmp_path, {"db/a.yaml": database("two")}), kubernetes_version="1.34")
    assert "it changes spec.serviceName: " in as_json(report)


async def test_a_part_that_is_rendered_from_a_copy_of_a_changed_folder_is_a_gap(tmp_path):
    source = flux_object("source", "OCIRepository", "copy", url="oci://copy.test/a")
    owner = kustomization("shop", sourceRef={"kind": "OCIRepository", "name": "copy"})
    checkout(tmp_path, {"cluster/a.yaml": source, "cluster/b.yaml": owner, "deploy/shop/a.yaml": config_map("a")})
    write_tree(tmp_path, {"deploy/shop/a.yaml": config_map("b")})
    report = await plan_of(tmp_path, mirrors={"oci://copy.test/a": str(tmp_path / "deploy")})
    assert "rendered from another source" in as_json(report)


@pytest.mark.parametrize(
    ("hidden", "is_gap"),
    [
        (application("inner"), False),
        (application("shop"), True),
        (application("inner", {"repoURL": "https://mirror.test/a"}), True),
        (kustomization("shop"), True),
        (f"source:\n  repoURL: {URL}\n  path: {{{{ .Values.folder }}}}\n# inner", True),
        (f"source:\n  repoURL: {URL}\n  path: inner/{{{{ .Values.folder }}}}", False),
    ],
)
async def test_an_owner_that_is_hidden_and_not_located_may_read_any_file_that_no_other_reads(tmp_path, hidden, is_gap):
    before = {"cluster/outer.yaml": application("outer", {"plugin": {"name": "build"}}), "outer/a.yaml": hidden}
    checkout(tmp_path, before | {"inner/a.yaml": config_map("a"), "deploy/shop/b.yaml": config_map("b")})
    report = await plan_of(write_tree(tmp_path, {"deploy/shop/b.yaml": config_map("c")}))
    assert unchecked(report) == ({"application/outer"} if is_gap else set())


async def test_a_hidden_owner_whose_path_kustomize_replaces_may_read_any_file(tmp_path):
    target = {"select": {"kind": "Application"}, "fieldPaths": ["spec.source.path"]}
    replacements = [{"source": {"kind": "ConfigMap", "fieldPath": "data.folder"}, "targets": [target]}]
    before = {
        "cluster/outer.yaml": application("outer", {"plugin": {"name": "build"}}),
        "outer/kustomization.yaml": {"resources": ["a.yaml", "b.yaml"], "replacements": replacements},
        "outer/a.yaml": application("inner"),
        "outer/b.yaml": config_map("paths") | {"data": {"folder": "deploy/shop"}},
    }
    checkout(tmp_path, before | {"inner/a.yaml": config_map("a"), "deploy/shop/b.yaml": config_map("b")})
    report = await plan_of(write_tree(tmp_path, {"deploy/shop/b.yaml": config_map("c")}))
    assert unchecked(report) == {"application/outer"}


@pytest.mark.parametrize(("edited", "is_gap"), [("deploy/new.yaml", True), ("notes/new.yaml", False)])
async def test_a_part_that_is_rendered_from_the_top_of_a_copy_is_a_gap(tmp_path, edited, is_gap):
    source = flux_object("source", "OCIRepository", "copy", url="oci://copy.test/a")
    owner = kustomization("shop", path="./", sourceRef={"kind": "OCIRepository", "name": "copy"})
    before = {"cluster/a.yaml": source, "cluster/b.yaml": owner, "deploy/web.yaml": config_map("a")}
    root = write_tree(checkout(tmp_path / "fleet", before), {edited: config_map("b")})
    copy = write_tree(tmp_path / "copy", {"web.yaml": config_map("older")})
    report = await plan_of(root, mirrors={"oci://copy.test/a": str(copy)})
    assert [edited in gap.reason for gap in report.not_checked] == [True] * is_gap


async def test_a_remote_base_in_the_repository_itself_is_a_gap(tmp_path):
    before = {"cluster/a.yaml": kustomization("shop"), "shop/kustomization.yaml": {"resources": [f"{URL}//base"]}}
    checkout(tmp_path, before | {"base/a.yaml": config_map("a")})
    (gap,) = (await plan_of(write_tree(tmp_path, {"base/a.yaml": config_map("b")}))).not_checked
    assert "base/a.yaml" in gap.reason
