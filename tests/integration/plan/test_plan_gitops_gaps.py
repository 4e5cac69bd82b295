"""A gap belongs to a change: a commit gets only those that it can affect, under IDs that cover no other commit."""

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._tools.plan.verdict import identify
from tests.support.argo_cd import URL, application, application_set
from tests.support.gitops_plans import CHART, deployed, flux_object, kustomization, plan_of, release, writes
from tests.support.gitops_sources import commit, config_map, git, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import manifest

pytestmark = [pytest.mark.long, needs_peer("helm", "kubectl")]

PLUGIN = {"plugin": {"name": "build"}}
PRIVATE = {"repoURL": "https://charts.test", "chart": "web"}


def checkout(root, contents):
    git(commit(root, contents), "remote", "add", "origin", URL)
    return root


async def gaps_after(root, edits, **options):
    """Plan some edits, undo them, and return the gaps by their objects or subjects."""
    report = await plan_of(write_tree(root, edits), **options)
    git(root, "checkout", ".")
    git(root, "clean", "-fd")
    return {str(gap.object or gap.what): gap for gap in report.not_checked}


def deployment(image="web:1", replicas=1, cpu="100m", **pod):
    container = {"name": "web", "image": image, "resources": {"requests": {"cpu": cpu}}}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], **pod}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    return manifest("apps/v1", "Deployment", "web", spec=spec)


def with_plugins(root):
    tree = {f"cluster/{name}.yaml": application(name, PLUGIN) for name in ("shop", "blog")}
    tree |= {
        "shop/kustomization.yaml": {"resources": ["../base"]},
        "base/kustomization.yaml": {"resources": ["a.yaml"]},
    }
    return checkout(root, tree | {"base/a.yaml": config_map("a"), "blog/b.yaml": config_map("b"), "main.tf": "1"})


@pytest.mark.ci
async def test_a_part_that_is_not_rendered_is_the_gap_of_the_commits_that_touch_it(tmp_path):
    report = await plan_of(write_tree(with_plugins(tmp_path), {"main.tf": "2"}))
    assert not report.not_checked
    assert sum("application/blog in argocd, application/shop" in text for text in report.assumptions) == 1
    first = await gaps_after(tmp_path, {"base/a.yaml": config_map("a", size="1")})
    assert list(first) == ["application/shop"]
    assert "changes base/a.yaml" in first["application/shop"].reason
    again = await gaps_after(tmp_path, {"base/a.yaml": config_map("a", size="1"), "main.tf": "3"})
    later = await gaps_after(tmp_path, {"base/a.yaml": config_map("a", size="2")})
    ids = [identify(gaps["application/shop"]) for gaps in (first, again, later)]
    assert ids[0] == ids[1] != ids[2]


async def test_the_user_declares_what_a_plugin_renders_with(tmp_path):
    write_tree(with_plugins(tmp_path), {"base/a.yaml": config_map("a", size="1")})
    report = await plan_of(tmp_path, plugins={"build": "kustomize"})
    assert (writes(report), report.not_checked) == ({"configmap/a": "changed"}, [])
    outside = {"shop/kustomization.yaml": {"resources": ["../../elsewhere"]}}
    gaps = await gaps_after(tmp_path, outside, plugins={"build": "kustomize"})
    assert "leads outside the repository" in gaps["application/shop"].reason
    with_env = {"cluster/shop.yaml": application("shop", {"plugin": {"name": "build", "env": [{"name": "A"}]}})}
    assert (
        "without the env"
        in (await gaps_after(tmp_path, with_env, plugins={"build": "kustomize"}))["application/shop"].reason
    )


async def test_owners_that_are_hidden_in_an_unrendered_part_have_inputs_too(tmp_path):
    tree = {
        "cluster/all.yaml": application_set({"clusters": {}}, "{{name}}", "teams/team-{{name}}"),
        "cluster/outer.yaml": application("outer", PLUGIN),
        "outer/inner.yaml": application("inner"),
        "inner/a.yaml": config_map("a"),
        "teams/team-a/b.yaml": config_map("b"),
    }
    checkout(tmp_path, tree)
    assert list(await gaps_after(tmp_path, {"inner/a.yaml": ""})) == ["application/outer"]
    assert list(await gaps_after(tmp_path, {"teams/team-a/b.yaml": ""})) == ["applicationset/all"]
    assert not await gaps_after(tmp_path, {"main.tf": "1"})


WITH_UNKNOWN_VARIABLES = kustomization("apps", postBuild={"substituteFrom": [{"kind": "Secret", "name": "absent"}]})


async def test_on_a_cluster_a_release_with_an_unknown_variable_is_a_gap_only_if_its_inputs_change(tmp_path):
    def source(tag):
        return flux_object("source", "OCIRepository", "web", "default", url="oci://r.test/web", ref={"tag": tag})

    def web(**values):
        chart = {"kind": "OCIRepository", "name": "web"}
        return flux_object("helm", "HelmRelease", "web", chartRef=chart, values={"host": "${DOMAIN}", **values})

    tree = {"cluster/apps.yaml": WITH_UNKNOWN_VARIABLES, "apps/web.yaml": web(), "apps/source.yaml": source("1.0.0")}
    options = {"cluster": await deployed(checkout(tmp_path, tree)), "base": "HEAD"}
    assert "helmrelease/web" not in await gaps_after(tmp_path, {"apps/a.yaml": config_map("a")}, **options)
    edits = [{"apps/source.yaml": source("2.0.0")}, {"apps/web.yaml": web(size=1)}, {"apps/web.yaml": web(size=2)}]
    assert len({identify((await gaps_after(tmp_path, edit, **options))["helmrelease/web"]) for edit in edits}) == 3


async def test_without_a_cluster_a_placeholder_stands_for_an_unknown_variable(tmp_path):
    def web(*others, **data):
        return {"apps/web.yaml": release("web", config_map("a", host="web.${DOMAIN}", **data), *others)}

    def service(port):
        return {
            "apps/s.yaml": manifest("v1", "Service", "s", spec={"externalIPs": ["${IP}"], "ports": [{"port": port}]})
        }

    checkout(tmp_path, CHART | {"cluster/apps.yaml": WITH_UNKNOWN_VARIABLES} | web() | service(80))
    report = await plan_of(write_tree(tmp_path, web(size="1")))
    assert (writes(report)["configmap/a"], report.not_checked) == ("changed", [])
    assert "uses the variable" in (await gaps_after(tmp_path, web(other="${DOMIAN}")))["helmrelease/web"].reason
    assert (await plan_of(write_tree(tmp_path, web(config_map("unknown-Not_A_Name"))))).problems
    report = await plan_of(write_tree(tmp_path, web() | service(81)))
    assert not report.problems
    assert any("placeholder" in gap.reason for gap in report.not_checked if str(gap.object) == "service/s")


async def test_what_an_unrendered_part_names_cannot_go_unnoticed(tmp_path):
    user = application("user", sources=[PRIVATE | {"helm": {"valuesObject": {"existingConfig": "used"}}}])
    tree = {f"shop/{name}.yaml": config_map(name) for name in ("used", "idle", "stays")}
    checkout(tmp_path, tree | {"cluster/user.yaml": user, "cluster/shop.yaml": application()})
    assert not await gaps_after(tmp_path, {"shop/idle.yaml": ""})
    assert (
        "configmap/used"
        in (await gaps_after(tmp_path, {"shop/used.yaml": ""}))["the effect on unrendered parts"].reason
    )
    quota = manifest("v1", "ResourceQuota", "small", spec={"hard": {"pods": "1"}})
    assert "the effect on unrendered parts" in await gaps_after(tmp_path, {"shop/quota.yaml": quota})


async def test_a_new_version_label_beside_an_unrendered_release_is_no_gap(tmp_path):
    def web(version):
        service = manifest("v1", "Service", "web", spec={"ports": [{"port": 80}]})
        service["metadata"]["labels"] = {"helm.sh/chart": version}
        return {"cluster/web.yaml": release("web", service)}

    private = release("private", chart={"spec": {"chart": "db", "sourceRef": {"kind": "HelmRepository", "name": "x"}}})
    checkout(tmp_path, CHART | web("web-1") | {"cluster/private.yaml": private})
    report = await plan_of(write_tree(tmp_path, web("web-2")))
    assert (writes(report)["service/web"], report.not_checked) == ("changed", [])


async def test_lost_endpoints_are_a_gap_only_where_an_unrendered_part_may_have_services(tmp_path):
    def web(namespace):
        obj = deployment()
        obj["metadata"]["namespace"] = namespace
        return {f"shop/{namespace}.yaml": obj}

    user = application("user", sources=[PRIVATE | {"chart": "db"}])
    tree = {"cluster/user.yaml": user, "cluster/shop.yaml": application()}
    checkout(tmp_path, tree | web("shop") | web("default"))
    assert not await gaps_after(tmp_path, {"shop/default.yaml": "", "shop/a.yaml": config_map("a")})
    assert "lost endpoints" in await gaps_after(tmp_path, {"shop/shop.yaml": ""})


@pytest.mark.parametrize(
    ("before", "after", "is_gap"),
    [
        ({}, {"image": "web:2"}, False),
        ({"replicas": 2}, {"cpu": "50m"}, False),
        ({}, {"cpu": "200m"}, True),
        ({}, {"replicas": 2}, True),
        ({}, {"nodeSelector": {"disk": "ssd"}}, True),
        ({"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]}, {"image": "web:2"}, True),
        ({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}, {"image": "web:2"}, True),
    ],
)
async def test_scheduling_is_a_gap_if_pods_ask_for_more(tmp_path, before, after, is_gap):
    checkout(tmp_path, {"cluster/shop.yaml": application(), "shop/web.yaml": deployment(**before)})
    report = await plan_of(write_tree(tmp_path, {"shop/web.yaml": deployment(**before | after)}))
    assert any(gap.what == "scheduling" for gap in report.not_checked) == is_gap
    assert any("taken to fit" in text and "replace" in text for text in report.assumptions) != is_gap


async def test_the_id_of_a_custom_resources_gap_follows_its_change(tmp_path):
    def database(name, size):
        return {f"shop/{name}.yaml": manifest("db.test/v1", "Database", name, spec={"secretKey": f"key-{size}"})}

    checkout(tmp_path, {"cluster/shop.yaml": application()} | database("old", 1))
    for name in ("old", "new"):
        plans = [await gaps_after(tmp_path, database(name, size)) for size in (2, 2, 3)]
        ids = [identify(gaps[f"database/{name}"]) for gaps in plans]
        assert ids[0] == ids[1] != ids[2]
        ids = [identify(gaps["custom resources' schemas"]) for gaps in plans]
        assert ids[0] == ids[1] != ids[2]


async def test_the_schema_of_a_release_matters_only_beyond_its_values(tmp_path):
    checkout(tmp_path, CHART | {"cluster/web.yaml": release("web")})
    assert not await gaps_after(tmp_path, {"cluster/web.yaml": release("web", config_map("a"))})
    assert "custom resources' schemas" in await gaps_after(
        tmp_path, {"cluster/web.yaml": release("web", intreval="1m")}
    )


async def test_a_project_is_a_gap_unless_it_allows_the_change(tmp_path):
    spec = {"sourceRepos": ["https://git.test/org/*"], "destinations": [{"name": "in-cluster", "namespace": "sh*"}]}
    spec["namespaceResourceBlacklist"] = [{"group": "", "kind": "ServiceAccount"}]
    project = manifest("argoproj.io/v1alpha1", "AppProject", "team", spec=spec)
    tree = {"cluster/project.yaml": project, "cluster/shop.yaml": application(project="team")}
    checkout(tmp_path, tree | {"shop/a.yaml": config_map("a")})
    assert not await gaps_after(tmp_path, {"shop/b.yaml": config_map("b")})
    elsewhere = config_map("b")
    elsewhere["metadata"]["namespace"] = "default"
    for obj in (elsewhere, manifest("v1", "ServiceAccount", "b"), manifest("v1", "Namespace", "b")):
        assert (await gaps_after(tmp_path, {"shop/b.yaml": obj}))["application/shop"].what == "AppProjects"


async def test_values_that_follow_unreadable_ones_are_inputs_too(tmp_path):
    def values(text):
        return {"apps/values.yaml": config_map("values", **{"values.yaml": text})}

    sources = [{"kind": "Secret", "name": "absent"}, {"kind": "ConfigMap", "name": "values"}]
    tree = {"cluster/apps.yaml": kustomization("apps"), "apps/web.yaml": release("web", valuesFrom=sources)}
    checkout(tmp_path, CHART | tree | values("size: 1"))
    assert "helmrelease/web" in await gaps_after(tmp_path, values("size: 2"))


async def test_a_folder_that_cannot_be_listed_leaves_the_other_files_in_the_id(tmp_path):
    tree = {"cluster/shop.yaml": application("shop", PLUGIN), "shop/kustomization.yaml": {"resources": ["../vendor"]}}
    checkout(tmp_path, tree | {".gitmodules": '[submodule "vendor"]\n  path = vendor\n'})
    plans = [await gaps_after(tmp_path, {"shop/a.yaml": config_map("a", size=size)}) for size in "12"]
    assert identify(plans[0]["application/shop"]) != identify(plans[1]["application/shop"])


async def test_a_plugins_settings_may_name_files_of_other_folders(tmp_path):
    plugin = {"plugin": {"name": "build", "env": [{"name": "VALUES", "value": "./../shared/a.yaml"}]}}
    checkout(tmp_path, {"cluster/shop.yaml": application("shop", plugin), "shop/a.yaml": "", "shared/a.yaml": "1"})
    assert "application/shop" in await gaps_after(tmp_path, {"shared/a.yaml": "2"})


@pytest.mark.parametrize(
    ("owner", "file"),
    [
        (application("shop"), "shop/all.yaml"),
        (application("chart"), "chart/templates/all.yaml"),
    ],
)
async def test_a_lost_separator_is_named(tmp_path, owner, file):
    first, second, third = (yamlio.dump(config_map(name)) for name in "abc")
    checkout(tmp_path, CHART | {"cluster/owner.yaml": owner, file: f"{first}---\n{second}"})
    (problem,) = (await plan_of(write_tree(tmp_path, {file: first + second}))).problems
    assert (str(problem.object), problem.category) == ("configmap/a", "deleted")
    assert "no --- separates it from configmap/b" in problem.message
    (note,) = (await plan_of(write_tree(tmp_path, {file: f"{first}---\n{third}{second}"}))).notes
    assert (str(note.object), note.message.partition(",")[0]) == ("configmap/c", "is not applied")


async def test_the_id_of_a_gap_about_nodes_follows_the_change(tmp_path):
    checkout(tmp_path, {"cluster/shop.yaml": application(), "shop/web.yaml": deployment()})
    plans = [await gaps_after(tmp_path, {"shop/web.yaml": deployment(cpu=cpu)}) for cpu in ("1", "1", "64")]
    first, again, later = (identify(gaps["scheduling"]) for gaps in plans)
    assert first == again != later


async def test_a_new_kustomization_with_usual_fields_needs_no_schema(tmp_path):
    checkout(tmp_path, {"cluster/a.yaml": kustomization("a"), "a/a.yaml": config_map("a")})
    added = {"cluster/b.yaml": kustomization("b", interval="10m", wait=True), "b/b.yaml": config_map("b")}
    assert not await gaps_after(tmp_path, added)


def sealed(*keys):
    spec = {"encryptedData": dict.fromkeys(keys, "x")}
    return {"shop/sealed.yaml": manifest("bitnami.com/v1alpha1", "SealedSecret", "login", spec=spec)}


def user_of(key, file="web"):
    volume = {"name": "login", "secret": {"secretName": "login", "items": [{"key": key, "path": "a"}]}}
    obj = deployment(volumes=[volume])
    return {f"shop/{file}.yaml": obj | {"metadata": {"name": file}}}


async def test_a_sealed_secret_declares_its_secret_and_keys(tmp_path):
    checkout(tmp_path, {"cluster/shop.yaml": application(), "shop/web.yaml": deployment()} | sealed("token"))
    assert not await gaps_after(tmp_path, user_of("token"))
    assert "does not list tokne" in (await gaps_after(tmp_path, user_of("tokne")))["secret/login"].reason


async def test_a_custom_resource_may_go_with_its_last_user(tmp_path):
    def route(*names):
        spec = {"routes": [{"middlewares": [{"name": name} for name in names]}]}
        return {"shop/route.yaml": manifest("traefik.io/v1alpha1", "IngressRoute", "web", spec=spec)}

    before = {
        "cluster/shop.yaml": application(),
        "shop/auth.yaml": manifest("traefik.io/v1alpha1", "Middleware", "auth"),
    }
    checkout(tmp_path, before | route("auth") | sealed("a") | user_of("a") | user_of("a", "other"))
    report = await plan_of(
        write_tree(tmp_path, dict.fromkeys(["shop/auth.yaml", "shop/sealed.yaml", "shop/web.yaml"], ""))
    )
    assert {str(one.object) for one in report.problems} == {"ingressroute/web", "middleware/auth", "sealedsecret/login"}
    report = await plan_of(write_tree(tmp_path, route() | {"shop/other.yaml": ""}))
    assert not report.problems
    assert {str(gap.object) for gap in report.not_checked} == {"ingressroute/web", "None"}


async def test_a_key_that_a_chart_repeats_in_a_custom_resource_is_named(tmp_path):
    text = "apiVersion: db.test/v1\nkind: Database\nmetadata:\n  name: a\nspec:\n  users:\n  - role: a\n  - role: b\n"
    checkout(tmp_path, CHART | {"cluster/web.yaml": application("chart"), "chart/templates/all.yaml": text})
    report = await plan_of(write_tree(tmp_path, {"chart/templates/all.yaml": text + "    role: c\n"}))
    assert any("spec.users[1].role twice" in note.message for note in report.notes)


async def test_an_unrendered_part_may_use_a_middleware_by_its_qualified_name(tmp_path):
    user = application("user", sources=[PRIVATE | {"helm": {"valuesObject": {"use": "shop-auth@kubernetescrd"}}}])
    tree = {"shop/auth.yaml": manifest("traefik.io/v1alpha1", "Middleware", "auth"), "shop/a.yaml": config_map("a")}
    checkout(tmp_path, tree | {"cluster/user.yaml": user, "cluster/shop.yaml": application()})
    assert "the effect on unrendered parts" in await gaps_after(tmp_path, {"shop/auth.yaml": ""})


@pytest.mark.parametrize(
    ("owner", "file", "place"),
    [
        (kustomization("shop"), "shop/a.yaml", "shop/a.yaml"),
        (release("web"), "chart/templates/all.yaml", "configmap/a"),
    ],
)
async def test_flux_refuses_a_repeated_key(tmp_path, owner, file, place):
    text = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n  labels:\n    team: a\n"
    checkout(tmp_path, CHART | {"cluster/owner.yaml": owner, file: text})
    (problem,) = (await plan_of(write_tree(tmp_path, {file: text + "    team: a\n"}))).problems
    assert f'{place} has the key "team" twice' in "".join(problem.details)


async def test_flux_refuses_an_object_that_a_chart_renders_twice(tmp_path):
    checkout(tmp_path, CHART | {"cluster/web.yaml": release("web", config_map("a"))})
    twice = release("web", config_map("a"), config_map("a"))
    (problem,) = (await plan_of(write_tree(tmp_path, {"cluster/web.yaml": twice}))).problems
    assert "renders configmap/a twice" in "".join(problem.details)


async def test_a_key_that_a_hook_repeats_depends_on_the_release_of_flux(tmp_path):
    checkout(tmp_path, CHART | {"cluster/web.yaml": release("web")})
    hook = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, name: a, annotations: {helm.sh/hook: pre-upgrade}}\n"
    assert "Helm 4" in (await gaps_after(tmp_path, {"chart/templates/hook.yaml": hook}))["helmrelease/web"].reason


@pytest.mark.parametrize("owner", [kustomization("shop"), application("shop")])
async def test_a_key_that_a_kustomization_or_its_patch_repeats_is_named(tmp_path, owner):
    text = "resources: [a.yaml]\npatches: [{path: patch.yaml}]\n"
    patch = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {b: c}\n"
    tree = {"base/kustomization.yaml": text, "base/a.yaml": config_map("a"), "base/patch.yaml": patch}
    checkout(tmp_path, tree | {"cluster/shop.yaml": owner, "shop/kustomization.yaml": {"resources": ["../base"]}})
    for file, edited, key in (
        ("kustomization", f"patches: []\n{text}", "patches"),
        ("patch", f"{patch}data: {{}}", "data"),
    ):
        report = await plan_of(write_tree(tmp_path, {f"base/{file}.yaml": edited}))
        assert any(f'base/{file}.yaml has the key "{key}" twice' in note.message for note in report.notes)


async def test_a_version_that_is_a_number_is_not_fully_checked(tmp_path):
    def source(tag):
        obj = flux_object("source", "OCIRepository", "a", url="oci://a.test/a", interval="1m", ref={"tag": tag})
        return {"cluster/source.yaml": obj}

    checkout(tmp_path, {"cluster/a.yaml": kustomization("a"), "a/a.yaml": config_map("a")} | source("1.1"))
    assert not await gaps_after(tmp_path, source("1.2"))
    assert "custom resources' schemas" in await gaps_after(tmp_path, source(1.2))


async def test_ids_last_when_a_workflow_accepts_them_and_runs_in_another_checkout(tmp_path):
    workflow = ".github/workflows/plan.yaml"
    command = "run: >\n  sextant plan --gitops cluster\n"
    tree = {
        "cluster/shop.yaml": application(),
        "cluster/top.yaml": application("top", PLUGIN | {"path": "."}),
        "cluster/mirror.yaml": application("mirror", {"repoURL": "https://mirror.test/a"}),
    }
    first = checkout(tmp_path / "first", tree | {workflow: command, "shop/web.yaml": deployment()})
    git(tmp_path, "clone", "first", "second")
    git(tmp_path / "second", "remote", "set-url", "origin", URL)
    edits = {"shop/web.yaml": deployment(cpu="2"), "notes.txt": "a"}
    ids = {name: identify(gap) for name, gap in (await gaps_after(first, edits)).items()}
    assert {"scheduling", "application/top", "application/mirror"} <= ids.keys()
    accepting = command + "".join(f"  --accept '{one}=seen by Ann'\n" for one in ids.values())
    gaps = await gaps_after(tmp_path / "second", edits | {workflow: accepting})
    assert {name: identify(gap) for name, gap in gaps.items()} == ids


@pytest.mark.parametrize(
    ("kind", "content"),
    [
        ("ConfigMap", {"data": {"values.yaml": "mount: used"}}),
        ("Secret", {"stringData": {"values.yaml": "mount: used"}}),
        ("Secret", {"data": {"values.yaml": "bW91bnQ6IHVzZWQ="}}),
        (
            "Secret",
            {"stringData": {"values.yaml": "ENC[AES256_GCM,data:x]"}, "sops": {"mac": "ENC[AES256_GCM,data:y]"}},
        ),
    ],
)
async def test_an_unrendered_release_may_read_what_its_values_name(tmp_path, kind, content):
    def private(name, **spec):
        chart = {"spec": {"chart": "web", "sourceRef": {"kind": "HelmRepository", "name": "absent"}}}
        return flux_object("helm", "HelmRelease", name, chart=chart, **spec)

    tree = {
        "cluster/apps.yaml": kustomization("apps", decryption={"provider": "sops"}),
        "apps/user.yaml": private("user", valuesFrom=[{"kind": kind, "name": "given"}]),
        "apps/other.yaml": private("other"),
        "apps/given.yaml": manifest("v1", kind, "given", **content),
    }
    checkout(tmp_path, tree | {f"apps/{name}.yaml": config_map(name, size="1") for name in ("used", "idle")})
    gaps = await gaps_after(tmp_path, {f"apps/{name}.yaml": config_map(name, size="2") for name in ("used", "idle")})
    reason = gaps["the effect on unrendered parts"].reason
    assert reason.endswith("configmap/used: helmrelease/user in default")
    assert ("configmap/idle" in reason) == ("sops" in content)


async def test_a_gateway_class_has_no_namespace_though_kustomize_gives_it_one(tmp_path):
    version = "gateway.networking.k8s.io/v1"
    tree = {
        "cluster/apps.yaml": kustomization("apps"),
        "apps/class.yaml": manifest(version, "GatewayClass", "envoy", spec={}),
        "apps/gateway.yaml": manifest(version, "Gateway", "main", spec={"gatewayClassName": "envoy"}),
    }
    report = await plan_of(write_tree(checkout(tmp_path, tree), {"apps/a.yaml": config_map("a")}))
    assert (report.existing, report.problems) == ([], [])


@pytest.mark.parametrize("source", [PLUGIN, {}])
async def test_a_plugin_may_expand_a_variable_that_is_refused_as_a_name(tmp_path, source):
    tree = {
        "cluster/shop.yaml": application("shop", source),
        "shop/kustomization.yaml": {"resources": ["a.yaml"]},
        "shop/a.yaml": config_map("a"),
    }
    write_tree(checkout(tmp_path, tree), {"shop/a.yaml": config_map("${APP}")})
    report = await plan_of(tmp_path, plugins={"build": "kustomize"})
    assert bool(report.problems) != bool(source)
    assert any("${APP}" in gap.reason for gap in report.not_checked) == bool(source)
    with_discovery = await plan_of(tmp_path, plugins={"build": "kustomize", "": "kustomize"})
    assert not with_discovery.problems
    assert any("${APP}" in gap.reason for gap in with_discovery.not_checked)


async def test_an_object_with_a_plugins_variable_is_not_called_missing(tmp_path):
    tree = {
        "cluster/shop.yaml": application("shop", PLUGIN),
        "shop/kustomization.yaml": {"resources": ["a.yaml", "web.yaml"]},
        "shop/a.yaml": config_map("a"),
        "shop/web.yaml": deployment(),
    }
    web = deployment()
    web["spec"]["template"]["spec"]["containers"][0]["envFrom"] = [{"configMapRef": {"name": "b"}}]
    write_tree(checkout(tmp_path, tree), {"shop/a.yaml": config_map("b", **{"${KEY}": "1"}), "shop/web.yaml": web})
    report = await plan_of(tmp_path, plugins={"build": "kustomize"})
    assert not report.problems
    assert any("${KEY}" in gap.reason for gap in report.not_checked)
