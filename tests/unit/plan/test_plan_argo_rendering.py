"""What Applications and ApplicationSets render, and in which order."""

import fnmatch
import json
import random

import pytest

from sextant._tools.plan.gitops.argo import globs, ignored, phases, tracking
from sextant._tools.plan.gitops.argo.application_sets import ApplicationSets
from sextant._tools.plan.gitops.argo.applications import Applications
from sextant._tools.plan.gitops.argo.specs import FINALIZER, Ignored
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.rendering import Renderer
from sextant._tools.plan.tools import UnavailableError
from tests.support.argo_cd import URL, annotated, application, application_set
from tests.support.gitops_sources import chart_files, config_map, offline_sources, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import deployment, manifest


class OneTree:
    """The scope of a commit whose sources are all in one tree."""

    kube_version = "v1.34.3-eks-1"

    def __init__(self, root):
        self.root = root

    def is_planned(self, _url):
        return True

    async def tree(self, _url, _revision):
        return self.root

    def api_versions(self):
        return []

    def is_namespaced(self, obj):
        return obj["kind"] != "Namespace"


async def render(tmp_path, owner, contents):
    scope = OneTree(write_tree(tmp_path / "tree", contents))
    async with offline_sources(tmp_path) as sources:
        is_set = owner["kind"] == "ApplicationSet"
        unit = await (ApplicationSets() if is_set else Applications(sources, Renderer(sources))).unit(owner, scope)
        return (await unit.render()).objects


def names(objects):
    return [obj["metadata"]["name"] for obj in objects]


@pytest.mark.parametrize(
    ("directory", "expected"),
    [
        ({}, ["a", "b"]),
        ({"recurse": True}, ["a", "b", "c"]),
        ({"recurse": True, "include": "{*.yml,*.json}", "exclude": "b.*"}, ["c"]),
    ],
)
async def test_a_directory_yields_only_its_manifests(tmp_path, directory, expected):
    contents = {
        "shop/a.yaml": config_map("a"),
        "shop/b.json": json.dumps(config_map("b")),
        "shop/deep/c.yml": config_map("c"),
        "shop/d.txt": config_map("d"),
        "shop/skipped.yaml": "# +argocd:skip-file-rendering\n" + json.dumps(config_map("e")),
        "shop/values.yaml": "replicas: 2",
    }
    assert names(await render(tmp_path, application(source={"directory": directory}), contents)) == expected


@pytest.mark.slow
@needs_peer("helm")
async def test_helm_values_have_argo_cds_precedence(tmp_path):
    helm = {
        "valueFiles": ["/top.yaml", "$config/env/*.yaml", "absent.yaml"],
        "ignoreMissingValueFiles": True,
        "values": "unused: 1",
        "valuesObject": {"c": "inline", "d": "inline", "gone": None},
        "parameters": [
            {"name": "d", "value": "$ARGOCD_APP_NAME,$$x"},
            {"name": "e", "value": "1", "forceString": True},
        ],
        "fileParameters": [{"name": "f", "path": "$config/note"}],
    }
    contents = {
        **chart_files("web", folder="shop/", kubeVersion=">=1.34.0"),
        "shop/values.yaml": {"gone": 1},
        "shop/.argocd-source-shop.yaml": {"helm": {"releaseName": "other"}},
        "top.yaml": {"a": "top", "b": "top"},
        "env/prod.yaml": {"b": "env", "c": "env"},
        "note": "text",
    }
    sources = [{"repoURL": URL, "path": "shop", "helm": helm}, {"repoURL": URL, "ref": "config"}]
    [obj] = await render(tmp_path, application(sources=sources), contents)
    assert obj["metadata"]["annotations"] == {tracking.ANNOTATION: "shop:/ConfigMap:shop/other-web"}
    expected = {"a": "top", "b": "env", "c": "inline", "d": "shop,$x", "e": "1", "f": "text"}
    assert json.loads(obj["data"]["values"]) == expected


@pytest.mark.slow
@needs_peer("helm", "kubectl")
async def test_kustomize_options_and_charts(tmp_path):
    options = {
        "namePrefix": "eu-",
        "images": ["app=registry.test:5000/app:*"],
        "replicas": [{"name": "web", "count": "5"}],
        "commonLabels": {"owner": "${ARGOCD_APP_NAME}"},
        "labelWithoutSelector": True,
        "components": ["../absent"],
        "ignoreMissingComponents": True,
    }
    kustomization = {
        "resources": ["web.yaml"],
        "images": [{"name": "app", "newTag": "2"}],
        "helmCharts": [{"name": "db", "releaseName": "r", "valuesInline": {"a": 1}}],
    }
    contents = {"shop/kustomization.yaml": kustomization, "shop/web.yaml": deployment("web")}
    contents |= {**chart_files("db", folder="shop/charts/db/"), "shop/charts/db/values.yaml": {"a": 0}}
    chart, web = await render(tmp_path, application(source={"kustomize": options}), contents)
    assert (chart["metadata"]["name"], chart["data"]["values"]) == ("eu-r-db", '{"a":1}')
    assert web["metadata"]["labels"] == {"owner": "shop"}
    assert web["spec"] == deployment("web", 5, {"image": "registry.test:5000/app:2"})["spec"]


LIST = {"list": {"elements": [{"env": "Prod_EU", "values": {"tier": "a"}}, {"env": "dev", "values": {"tier": "b"}}]}}
FOLDERS = {"git": {"repoURL": URL, "directories": [{"path": "apps/*"}, {"path": "apps/old", "exclude": True}]}}
STRICT = {"goTemplate": True, "goTemplateOptions": ["missingkey=error"]}
TREE = {
    "apps/Web_1/env/config.json": '{"cluster": {"size": 3}}',
    "apps/db/config.json": '[{"cluster": {"size": 1}}, {"cluster": {"size": 2}}]',
    "apps/old/a.yaml": "apiVersion: v1\nkind: [\nmetadata:",
    "apps/.hidden/a.jsonnet": "{}",
}


def git_files(path, **settings):
    return {"git": {"repoURL": URL, "files": [{"path": path}], **settings}}


def matrix(*generators):
    return {"matrix": {"generators": list(generators)}}


@pytest.mark.parametrize(
    ("generator", "name", "spec", "expected"),
    [
        (LIST, "{{ env }}-{{values.tier}}{{other}}", {}, ["Prod_EU-a{{other}}", "dev-b{{other}}"]),
        (LIST, "{{normalize .env}}{{.a.b}}", {"goTemplate": True}, ["prod-eu<no value>", "dev<no value>"]),
        (LIST, '{{index . "a" | default .env | lower | replace "_" "" | trunc -3}}', STRICT, ["deu", "dev"]),
        (LIST | {"selector": {"matchLabels": {"values.tier": "b"}}}, "{{.env}}", STRICT, ["dev"]),
        (LIST, "x", STRICT | {"templatePatch": 'metadata: {name: {{dig "values" "tier" "" . | quote}}}'}, ["a", "b"]),
        ({"list": {"elements": [{"a": "b"}], "template": {"metadata": {"name": "{{a}}"}}}}, "x", {}, ["b"]),
        (FOLDERS, "{{path[0]}}-{{path.basenameNormalized}}", {}, ["apps-web-1", "apps-db"]),
        (git_files("apps/*/config.json"), "{{path.basename}}{{cluster.size}}", {}, ["env3", "db1", "db2"]),
        (matrix(FOLDERS, LIST), "{{path[1]}}{{values.tier}}", {}, ["Web_1a", "Web_1b", "dba", "dbb"]),
        (
            matrix(FOLDERS, git_files("{{.path.path}}/*.json", pathParamPrefix="f", values={"n": "{{.cluster.size}}"})),
            "{{.path.basename}}-{{last .f.path.segments}}-{{.values.n}}",
            STRICT,
            ["Web_1-env-3", "db-db-1", "db-db-2"],
        ),
    ],
)
async def test_an_application_set_generates(tmp_path, generator, name, spec, expected):
    generated = await render(tmp_path, application_set(generator, name, **spec), TREE)
    assert names(generated) == expected
    assert generated[0]["metadata"]["finalizers"] == [FINALIZER]


@pytest.mark.parametrize(
    ("owner", "message"),
    [
        (application("absent"), "app path does not exist"),
        (application("apps/old"), "apps/old/a.yaml: line"),
        (application("apps", {"helm": {"valueFiles": ["gone.yaml"]}}), "gone.yaml does not exist"),
        (application("apps", {"helm": {"skipCrds": True}, "directory": {"recurse": True}}), "both helm and directory"),
        (application(sources="shop"), "the spec is invalid"),
        (application_set(LIST, "same"), "2 Applications with the name same"),
        (application_set(LIST, "{{.evn}}", **STRICT), 'no entry for key "evn"'),
        (application_set(LIST, "{{if .env}}", **STRICT), "unexpected EOF"),
        (application_set(matrix(LIST, LIST), "{{env}}"), "different values"),
    ],
)
async def test_what_argo_cd_refuses_is_an_error(tmp_path, owner, message):
    with pytest.raises(RenderError, match=message):
        await render(tmp_path, owner, TREE)


@pytest.mark.parametrize(
    ("owner", "reason"),
    [
        (application("apps", {"plugin": {}}), "plug-in"),
        (application("apps/.hidden"), "Jsonnet"),
        (application("apps"), "allowEmpty"),
        (application("apps", destination={"name": "edge"}), "the cluster edge"),
        (application("apps", {"helm": {"valueFiles": ["secrets://a.yaml"]}}), "Helm plug-in"),
        (application("apps", {"helm": {"valueFiles": ["../../*"]}}), "leads outside"),
        (application_set(matrix(LIST, {"clusters": {}}), "x"), "clusters generator"),
        (application_set(LIST, "{{uuidv4}}", **STRICT), "uuidv4"),
        (application_set(LIST, '{{$a := "a"}}{{range 99}}{{$a = print $a $a}}{{end}}', **STRICT), "too much"),
    ],
)
async def test_what_cannot_be_rendered_here_is_named(tmp_path, owner, reason):
    with pytest.raises(UnavailableError, match=reason):
        await render(tmp_path, owner, TREE)


def test_a_sync_goes_by_phase_wave_and_kind():
    in_new_namespace = config_map("") | {"metadata": {"generateName": "pre-", "namespace": "new"}}
    steps = phases.steps(
        [
            annotated(config_map("post"), "helm.sh", hook="post-install", hook_delete_policy="hook-succeeded"),
            annotated(config_map("test"), "helm.sh", hook="test"),
            annotated(config_map("skipped"), hook="Skip"),
            deployment("a"),
            config_map("z"),
            annotated(deployment("early"), sync_wave="-1"),
            annotated(in_new_namespace, hook="PreSync, SyncFail", sync_wave="5"),
            manifest("v1", "Namespace", "new"),
        ]
    )
    assert [names(step.objects) for step in steps] == [["new"], ["pre-presync"], ["early"], ["z", "a"], ["post"]]
    assert [step.is_temporary(step.objects[0]) for step in steps if step.is_hook] == [False, True]


def test_a_copied_mark_tracks_nothing():
    web = deployment("web")
    tracking.mark(web, "shop", "shop")
    assert tracking.instance_of(web) == "shop"
    assert not tracking.instance_of(web | {"kind": "ReplicaSet"})
    labelled = deployment("web")
    labelled["metadata"]["labels"] = {"app.kubernetes.io/instance": "shop"}
    assert not tracking.instance_of(labelled)
    labelled["metadata"]["managedFields"] = [{"manager": "argocd-controller"}]
    tracking.keep_method(web, labelled, "shop")
    assert web["metadata"] == {"name": "web", "annotations": {}, "labels": labelled["metadata"]["labels"]}


@pytest.mark.parametrize(
    ("rule", "replicas", "image"),
    [
        ({"json_pointers": ["/spec/replicas"]}, 9, "app:1"),
        ({"json_pointers": ["/spec/replicas"], "name": "other"}, 2, "app:1"),
        ({"managed_fields_managers": ["scaler"]}, 9, "app:1"),
        ({"jq_path_expressions": ['.spec.template.spec.containers[] | select(.name == "main") | .image']}, 2, "app:9"),
        ({"jq_path_expressions": ['.spec.template.spec.containers[] | select(.name == "other")']}, 2, "app:1"),
    ],
)
def test_ignored_fields_keep_their_live_values(rule, replicas, image):
    desired, live = deployment("web"), deployment("web", 9, {"image": "app:9"})
    live["metadata"]["managedFields"] = [{"manager": "scaler", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]
    ignored.keep_live_values(desired, live, [Ignored("Deployment", "*", **rule)])
    assert desired == deployment("web", replicas, {"image": image})


def test_a_pathspec_matches_as_fnmatch_does():
    chance = random.Random(1)
    for _ in range(200):
        pattern = "".join(chance.choices([*"a/.é**?{,", "[a-c]", "[!a]"], k=chance.randrange(4)))
        name = "".join(chance.choices("ab/.é{,", k=chance.randrange(4)))
        assert globs.matches(pattern, name, "pathspec") == fnmatch.fnmatchcase(name, pattern)
