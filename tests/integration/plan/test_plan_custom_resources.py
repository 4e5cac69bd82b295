"""Custom resources are validated by whatever schema can be found, and their references are followed."""

import orjson
import pytest

from sextant._tools.plan.custom.edits import is_ordinary
from sextant._tools.plan.formats import as_text
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.schema_locations import SchemaLocations
from tests.support.gitops_plans import deployed, kustomization, plan_of
from tests.support.gitops_sources import commit, config_map, web_server, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest, service

pytestmark = [pytest.mark.ci, needs_peer("helm", "kubectl")]

TEXT = {"type": "string"}


def fields(**properties):
    return {"type": "object", "properties": properties}


BACKEND = fields(name=TEXT, port={"type": "integer"}, weight={"type": "integer"})
SPEC = fields(
    colour=TEXT | {"enum": ["red", "green"]},
    size={"type": "integer", "x-kubernetes-validations": [{"rule": "self < 10", "message": "too large"}]},
    image=TEXT,
    values={"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    settings=fields(retries={"type": "integer"}),
    configMapKeyRef=fields(name=TEXT, key=TEXT),
    secretName=TEXT | {"description": "The Secret that will be created."},
    widgetRef=fields(name=TEXT),
    remoteRef=fields(key=TEXT),
    selector=fields(matchLabels={"type": "object", "additionalProperties": TEXT}),
    routes={"type": "array", "items": fields(match=TEXT, services={"type": "array", "items": BACKEND})},
)
SCHEMA = fields(spec=SPEC)
USUAL = {
    "colour": "red",
    "configMapKeyRef": {"name": "settings", "key": "a"},
    "selector": {"matchLabels": {"app": "web"}},
    "routes": [{"match": path, "services": [{"name": "web", "port": 80, "weight": 1}]} for path in "abcd"],
}


def crd():
    obj = definition()
    obj["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = SCHEMA
    return obj


def widget(name="one", **spec):
    return manifest("example.com/v1", "Widget", name, spec=USUAL | spec)


def closed(schema):
    """Return a schema as the catalogues have it."""
    if not isinstance(schema, dict):
        return schema
    inner = {key: closed(value) for key, value in schema.items()}
    return inner | {"additionalProperties": False} if "properties" in schema else inner


BASE = {
    "cluster/shop.yaml": kustomization("shop"),
    "shop/widget.yaml": widget(),
    "shop/web.yaml": deployment("web", 1),
    "shop/service.yaml": service("web"),
    "shop/settings.yaml": config_map("settings", a="1"),
}


@pytest.fixture
def catalogue(tmp_path):
    return str(write_tree(tmp_path / "schemas", {"example.com/widget_v1.json": orjson.dumps(closed(SCHEMA))}))


async def plan_of_edit(tmp_path, changes, *locations, base=BASE, has_cluster=False):
    root = write_tree(commit(tmp_path / "fleet", base), changes)
    cluster = await deployed(root) if has_cluster else None
    return await plan_of(root, cluster, schema_locations=SchemaLocations(locations))


def edit(**spec):
    return {"shop/widget.yaml": widget(**spec)}


def gaps(report):
    return " ".join(gap.reason for gap in report.not_checked)


def problems(report):
    return " ".join(" ".join([entry.message, *entry.details]) for entry in report.problems)


async def test_without_a_schema_an_edit_is_not_checked(tmp_path):
    report = await plan_of_edit(tmp_path, edit(colour="green"))
    assert {gap.what for gap in report.not_checked} == {"custom resources' schemas", "Widget objects"}


@pytest.mark.parametrize("place", ["shop/crd.yaml", "bootstrap/crd.yaml", "catalogue"])
async def test_with_a_schema_an_ordinary_edit_is_fully_checked(tmp_path, catalogue, place):
    base, locations = (BASE, [catalogue]) if place == "catalogue" else (BASE | {place: crd()}, ["default"])
    report = await plan_of_edit(tmp_path, edit(colour="green", secretName="made"), *locations, base=base)
    assert (report.problems, report.not_checked, report.assumptions) == ([], [], [])


@pytest.mark.parametrize("has_cluster", [False, True])
async def test_an_ordinary_edit_counts_as_checked_only_on_request(tmp_path, has_cluster):
    base = BASE | {"shop/crd.yaml": crd()}
    report = await plan_of_edit(tmp_path, edit(colour="green"), base=base, has_cluster=has_cluster)
    assert ("Widget objects", "its controller was not run") in [(gap.what, gap.reason) for gap in report.not_checked]


@pytest.mark.parametrize(
    ("pools", "expected"),
    [
        ([{"name": "a", "version": 1}, {"name": "b", "version": 3}], False),
        ([{"name": "a", "version": 3}, {"name": "b", "version": 1}, {"name": "c", "version": 3}], False),
        ([{"name": "a", "version": 3, "unknown": {}}, {"name": "b", "version": 1}], False),
        ([{"name": "a", "version": 3}, {"name": "c", "version": 1}], True),
    ],
)
def test_a_value_is_not_ordinary_just_because_another_item_has_it(pools, expected):
    schema = fields(spec=fields(pools={"type": "array", "items": fields(name=TEXT, version={"type": "integer"})}))
    before = [{"name": "a", "version": 3}, {"name": "b", "version": 1}]
    assert (
        is_ordinary(widget() | {"spec": {"pools": before}}, widget() | {"spec": {"pools": pools}}, schema) == expected
    )


@pytest.mark.parametrize(
    ("kind", "other_field", "expected"),
    [("Widget", "size", True), ("Widget", "instances", False), ("AddressPool", "size", False)],
)
def test_no_edit_is_ordinary_of_a_pool_or_of_an_object_that_runs_pods(kind, other_field, expected):
    old, new = (manifest("example.com/v1", kind, "one", spec={"colour": colour}) for colour in ("red", "green"))
    assert is_ordinary(old, new, fields(spec=fields(colour=TEXT, **{other_field: TEXT}))) == expected


@pytest.mark.parametrize(("api_group", "is_checked"), [("image.toolkit.fluxcd.io", True), ("example.com", False)])
async def test_an_image_policy_of_flux_does_not_act_on_other_objects(tmp_path, api_group, is_checked):
    def policy(colour):
        return {"shop/policy.yaml": manifest(f"{api_group}/v1", "ImagePolicy", "web", spec={"colour": colour})}

    schemas = write_tree(tmp_path / "schemas", {f"{api_group}/imagepolicy_v1.json": orjson.dumps(SCHEMA)})
    report = await plan_of_edit(tmp_path, policy("green"), str(schemas), base=BASE | policy("red"))
    assert (not report.not_checked) == is_checked


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"colour": "blue"}, 'spec.colour: Unsupported value: "blue"'),
        ({"size": "3"}, "must be of type integer"),
        ({"size": 10}, "too large"),
        ({"setings": {"retries": 1}}, "did you mean settings?"),
        ({"retries": 1}, "it belongs below settings"),
        ({"settings": {"size": 1}}, "it belongs one level higher"),
    ],
)
async def test_a_new_fault_is_refused(tmp_path, catalogue, spec, message):
    assert message in problems(await plan_of_edit(tmp_path, edit(**spec), catalogue))


async def test_a_catalogue_may_differ_from_the_cluster(tmp_path, catalogue):
    base = BASE | edit(former=1) | {"shop/other.yaml": widget("other", colour="blue")}
    report = await plan_of_edit(tmp_path, edit(former=1, newer=1, colour="blue"), catalogue, base=base)
    assert not report.problems
    assert [word in gaps(report) for word in ("former", "spec.newer", "spec.colour")] == [False, True, True]


@pytest.mark.parametrize(
    ("spec", "gap"),
    [
        ({"image": "app:2"}, "its controller was not run"),
        ({"image": "app:2", "remoteRef": {"key": "a"}}, "its controller was not run"),
        ({"values": {"a": 1}}, "its controller was not run"),
        ({"remoteRef": {"key": "a"}}, "spec.remoteRef cannot be followed"),
        ({"widgetRef": {"name": "onee"}}, "There is a Widget named one."),
    ],
)
async def test_what_cannot_be_followed_is_a_gap_of_that_change_only(tmp_path, catalogue, spec, gap):
    assert gap in gaps(await plan_of_edit(tmp_path / "first", edit(**spec), catalogue))
    later = await plan_of_edit(tmp_path / "later", edit(colour="green", **spec), catalogue, base=BASE | edit(**spec))
    assert (later.problems, later.not_checked) == ([], [])


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"shop/settings.yaml": ""}, "its spec.configMapKeyRef names ConfigMap settings, which is deleted"),
        ({"shop/settings.yaml": config_map("settings", b="1")}, "ConfigMap settings, which has no key a"),
        ({"shop/service.yaml": service("web", ports=[{"port": 81}])}, "Service web, which has no port 80"),
        (edit(routes=[{"services": [{"name": "web", "port": 8080}]}]), "Service web, which has no port 8080"),
    ],
)
async def test_a_reference_that_breaks_is_a_problem_even_without_a_schema(tmp_path, changes, message):
    assert message in problems(await plan_of_edit(tmp_path, changes))


@pytest.mark.parametrize("spec", [{"widgetRef": {"name": "two"}}, {"configMapKeyRef": {"name": "setings", "key": "a"}}])
async def test_with_a_cluster_a_new_reference_must_lead_somewhere(tmp_path, catalogue, spec):
    assert "which does not exist" in problems(await plan_of_edit(tmp_path, edit(**spec), catalogue, has_cluster=True))


async def test_a_selector_that_loses_its_pods_is_named(tmp_path):
    renamed = {"shop/web.yaml": deployment("site", 1), "shop/service.yaml": service("web", selector={"app": "site"})}
    report = await plan_of_edit(tmp_path, renamed)
    assert "its spec.selector no longer selects anything" in [note.message for note in report.notes]


def external_secret(target, key):
    spec = {"target": {"name": target}, "data": [{"secretKey": key, "remoteRef": {"key": "db"}}]}
    return {"shop/secret.yaml": manifest("external-secrets.io/v1", "ExternalSecret", "db", spec=spec)}


@pytest.mark.parametrize(("target", "key"), [("database", "password"), ("db", "pass")])
async def test_a_workload_may_not_lose_a_secret_that_an_operator_makes(tmp_path, target, key):
    variable = {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}
    base = BASE | external_secret("db", "password") | {"shop/web.yaml": deployment("web", 1, {"env": [variable]})}
    assert "externalsecret/db no longer" in problems(
        await plan_of_edit(tmp_path, external_secret(target, key), base=base)
    )


async def test_one_removed_entry_of_a_list_is_one_difference(tmp_path, catalogue):
    report = await plan_of_edit(tmp_path, edit(routes=USUAL["routes"][1:]), catalogue)
    assert {(field.op, field.path[:14]) for field in report.changes[0].fields} == {("remove", "spec.routes[0]")}


async def test_the_report_of_an_image_bump_has_only_the_bump(tmp_path):
    namespace = manifest("v1", "Namespace", "shop")
    namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/warn": "restricted"}
    base = BASE | {"cluster/shop.yaml": kustomization("shop", targetNamespace="shop"), "shop/home.yaml": namespace}
    report = await plan_of_edit(tmp_path, {"shop/web.yaml": deployment("web", 1, {"image": "app:2"})}, base=base)
    assert "PodSecurity" in report.warnings[0]
    assert as_text(report).splitlines() == [
        "Changes:",
        "  ~ deployment/web in shop",
        "      ~ spec.template.spec.containers[main].image: app:1 -> app:2",
        "      ~ restarts 1 pod (ready: 1 before, 1 at fewest, 1 after)",
        "",
        "Standing limits and older findings are in -o json; see docs/reference/plan.md#assumptions",
        "",
        "Plan: no problems. 0 to create, 1 to change, 0 to delete, 1 to restart.",
    ]
    privileged = {"shop/web.yaml": deployment("web", 1, {"securityContext": {"privileged": True}})}
    assert "PodSecurity" in as_text(await plan_of_edit(tmp_path / "other", privileged, base=base))


@pytest.mark.parametrize(
    ("path", "template"),
    [
        ("/example.com/widget_v1.json", ""),
        ("/master-standalone-strict/widget-example-v1.json", "/"),
        ("/v1.34.0-standalone/widget-example-v1.json", ""),
        ("/x/v1/widget.json", "/x/{{ .ResourceAPIVersion }}/{{.ResourceKind}}.json"),
    ],
)
async def test_a_location_may_be_an_address_in_any_layout(path, template):
    with web_server({path: orjson.dumps(closed(SCHEMA))}) as (url, _):
        locations = SchemaLocations(["default", url + template])
        assert (await locations.find("example.com/v1", "Widget", "v1.34.0")).openapi == SCHEMA
        assert await locations.find("example.com/v2", "Widget", "v1.34.0") is None


async def test_a_location_that_fails_is_a_gap(tmp_path):
    with web_server({"/example.com/widget_v1.json": lambda _request: (500, {}, "")}) as (url, _):
        assert "HTTP status 500" in gaps(await plan_of_edit(tmp_path, edit(colour="green"), url))


async def test_a_manifest_does_not_choose_the_path_of_its_schema(tmp_path, catalogue):
    write_tree(tmp_path, {"widget_v1.json": orjson.dumps(SCHEMA)})
    assert await SchemaLocations([catalogue]).find("../v1", "Widget", "") is None


@pytest.mark.parametrize("location", ["", "absent", "absent/{{.Group}}.json", "{{.Kind}}.json", "ftp://a.test/b"])
def test_a_location_that_cannot_be_right_is_an_error(location):
    with pytest.raises(PlanError, match="--schema-location"):
        SchemaLocations([location])


def test_no_edit_is_ordinary_of_an_object_with_a_nested_pod_template():
    templates = fields(
        pods={"type": "array", "items": fields(containers={"type": "array", "items": fields(name=TEXT)})}
    )
    spec = {"templates": {"pods": [{"containers": [{"name": "main"}]}]}}
    old, new = (manifest("example.com/v1", "Widget", "one", spec=spec | {"name": name}) for name in "ab")
    assert not is_ordinary(old, new, fields(spec=fields(name=TEXT, templates=templates)))
