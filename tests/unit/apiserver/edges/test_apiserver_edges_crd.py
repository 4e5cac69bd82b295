"""Custom resources from their definition to their end."""

import copy
from typing import Any

import pytest

pytestmark = pytest.mark.slow

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
WIDGETS = "/apis/example.com/v1/namespaces/default/widgets"


def schema(**spec: Any) -> dict[str, Any]:
    properties = {"color": {"type": "string", "enum": ["red", "blue"]}, "replicas": {"type": "integer", "default": 1}}
    return {
        "type": "object",
        "properties": {
            "spec": {"type": "object", "properties": properties | spec},
            "status": {
                "type": "object",
                "properties": {"replicas": {"type": "integer"}, "selector": {"type": "string"}},
            },
        },
    }


def version(name: str = "v1", *, storage: bool = True, **more: Any) -> dict[str, Any]:
    return {
        "name": name,
        "served": True,
        "storage": storage,
        "schema": {"openAPIV3Schema": schema()},
        "subresources": {
            "status": {},
            "scale": {
                "specReplicasPath": ".spec.replicas",
                "statusReplicasPath": ".status.replicas",
                "labelSelectorPath": ".status.selector",
            },
        },
    } | more


def crd(plural: str = "widgets", *versions: dict[str, Any], **names: Any) -> dict[str, Any]:
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": plural, "kind": plural.capitalize().removesuffix("s")} | names,
            "versions": list(versions) or [version()],
        },
    }


def widget(name: str = "w", **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}


async def condition(api: Any, name: str, type_: str) -> tuple[str, str]:
    found = (await api.get(f"{CRDS}/{name}.example.com")).body
    for item in (found.get("status") or {}).get("conditions") or []:
        if item["type"] == type_:
            return item["status"], item["reason"]
    return "", ""


@pytest.fixture
def served(eventually):
    """Waits until a collection can be listed."""

    async def wait(api: Any, path: str = WIDGETS) -> None:
        async def is_served() -> bool:
            return (await api.get(path)).code == 200

        await eventually(is_served)

    return wait


@pytest.mark.parametrize(("type_", "key"), [("array", "items"), ("object", "additionalProperties")])
async def test_a_mistyped_value_in_a_nested_schema_is_refused(api, served, type_, key):
    def with_nested(**keywords: Any) -> dict[str, Any]:
        tags = {"type": type_, key: {"type": "string", **keywords}}
        return crd("widgets", version(schema={"openAPIV3Schema": schema(tags=tags)}))

    path = f"{CRDS}/widgets.example.com"
    assert (await api.post(CRDS, with_nested(nullable="true"))).code == 400
    assert (await api.post(CRDS, with_nested(nullable=True))).code == 201
    await served(api)
    assert (await api.merge(path, {"metadata": {"labels": {"a": "b"}}})).code == 200
    refused = await api.merge(path, with_nested(nullable=True, maxLength="1"))
    assert refused.code == 400
    assert refused.body["message"].endswith(f"{key}.maxLength of type int64")


async def test_the_cache_of_a_new_kind_replays_nothing_from_before_its_definition(api, served):
    created = await api.post(CRDS, crd())
    await served(api)
    before = int(created.body["metadata"]["resourceVersion"]) - 1
    reply = await api.get(f"{WIDGETS}?watch=true&timeoutSeconds=1&resourceVersion={before}")
    assert reply.body["object"]["code"] == 410


async def test_a_definition_is_established_and_served(api, served):
    created = await api.post(CRDS, crd("widgets", shortNames=["wd"], categories=["all"]))
    assert created.code == 201
    await served(api)
    assert await condition(api, "widgets", "NamesAccepted") == ("True", "NoConflicts")
    assert await condition(api, "widgets", "Established") == ("True", "InitialNamesAccepted")
    status = (await api.get(f"{CRDS}/widgets.example.com")).body["status"]
    assert status["storedVersions"] == ["v1"]
    assert status["acceptedNames"] == {
        "plural": "widgets",
        "singular": "widget",
        "kind": "Widget",
        "listKind": "WidgetList",
        "shortNames": ["wd"],
        "categories": ["all"],
    }
    rows = (await api.get("/apis/example.com/v1")).body["resources"]
    assert [row["name"] for row in rows] == ["widgets", "widgets/scale", "widgets/status"]
    openapi = (await api.get("/openapi/v3")).body["paths"]
    assert "apis/example.com/v1" in openapi


async def test_objects_are_pruned_defaulted_and_validated(api, served):
    await api.post(CRDS, crd())
    await served(api)
    created = await api.post(WIDGETS, widget(color="red", junk=1))
    assert created.code == 201
    assert created.body["spec"] == {"color": "red", "replicas": 1}
    assert any('unknown field \\"spec.junk\\"' in text for text in created.warnings)
    strict = await api.post(f"{WIDGETS}?fieldValidation=Strict", widget("x", junk=1))
    assert strict.code == 400
    assert 'strict decoding error: unknown field "spec.junk"' in strict.body["message"]
    wrong = await api.post(WIDGETS, widget("x", color="green", replicas="many"))
    assert wrong.code == 422
    assert {cause["field"] for cause in wrong.body["details"]["causes"]} == {
        "spec.color",
        "spec.replicas",
        ".spec.replicas",
    }
    refused = await api.request(
        "PATCH", f"{WIDGETS}/w", {"spec": {}}, content_type="application/strategic-merge-patch+json"
    )
    assert refused.code == 415


async def test_status_and_scale_are_apart(api, served):
    await api.post(CRDS, crd())
    await served(api)
    await api.post(WIDGETS, widget(color="red") | {"status": {"replicas": 9}})
    assert "status" not in (await api.get(f"{WIDGETS}/w")).body
    await api.merge(f"{WIDGETS}/w/status", {"status": {"replicas": 2, "selector": "a=b"}, "spec": {"color": "blue"}})
    scale = (await api.get(f"{WIDGETS}/w/scale")).body
    assert (scale["kind"], scale["apiVersion"]) == ("Scale", "autoscaling/v1")
    assert scale["spec"] == {"replicas": 1}
    assert scale["status"] == {"replicas": 2, "selector": "a=b"}
    scaled = await api.merge(f"{WIDGETS}/w/scale", {"spec": {"replicas": 5}})
    assert scaled.code == 200
    assert scaled.body["spec"] == {"replicas": 5}
    found = (await api.get(f"{WIDGETS}/w")).body
    assert found["spec"] == {"color": "red", "replicas": 5}
    assert found["metadata"]["generation"] == 2
    scale["spec"]["replicas"] = 7
    stale = await api.put(f"{WIDGETS}/w/scale", scale)
    assert (stale.code, stale.body["reason"]) == (409, "Conflict")
    negative = await api.merge(f"{WIDGETS}/w/scale", {"spec": {"replicas": -1}})
    assert negative.code == 422


async def test_applying_a_status_neither_owns_metadata_nor_conflicts_over_it(api, served):
    async def apply(path, manager, labels, **more):
        obj = widget(color="red") | {"metadata": {"name": "w", "labels": labels}} | more
        target = f"{WIDGETS}/{path}?fieldManager={manager}"
        reply = await api.request("PATCH", target, obj, content_type="application/apply-patch+yaml")
        assert reply.code < 300, reply.body
        return reply.body["metadata"]["labels"]

    await api.post(CRDS, crd())
    await served(api)
    await apply("w", "user", {"a": "1", "b": "1"})
    await apply("w/status", "operator", {"a": "stale", "b": "1"}, status={"replicas": 1})
    assert await apply("w", "user", {"a": "2"}) == {"a": "2"}


async def test_columns_and_selectable_fields(api, served):
    columns = [
        {"name": "Color", "type": "string", "jsonPath": ".spec.color"},
        {"name": "Replicas", "type": "integer", "jsonPath": ".spec.replicas", "priority": 1},
        {"name": "Nothing", "type": "string", "jsonPath": ".spec.nothing"},
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ]
    definition = crd(
        "widgets", version(additionalPrinterColumns=columns, selectableFields=[{"jsonPath": ".spec.color"}])
    )
    await api.post(CRDS, definition)
    await served(api)
    for name, color in (("a", "red"), ("b", "blue")):
        await api.post(WIDGETS, widget(name, color=color))
    table = (await api.get(WIDGETS, accept="application/json;as=Table;v=v1;g=meta.k8s.io")).body
    assert [column["name"] for column in table["columnDefinitions"]] == ["Name", "Color", "Replicas", "Nothing", "Age"]
    assert table["columnDefinitions"][2]["priority"] == 1
    cells = table["rows"][0]["cells"]
    assert cells[:4] == ["a", "red", 1, None]
    assert cells[4].endswith("s")
    found = (await api.get(f"{WIDGETS}?fieldSelector=spec.color%3Dblue")).body["items"]
    assert [item["metadata"]["name"] for item in found] == ["b"]
    assert (await api.get(f"{WIDGETS}?fieldSelector=spec.size%3D1")).code == 400


async def test_versions_differ_in_their_stamp_and_a_restart_serves_both(start, served):
    api = await start()
    await api.post(CRDS, crd("widgets", version("v1"), version("v2", storage=False)))
    await served(api)
    await api.post(WIDGETS, widget(color="red"))
    second = WIDGETS.replace("/v1/", "/v2/")
    assert (await api.get(f"{second}/w")).body["apiVersion"] == "example.com/v2"
    api = await start()
    # No waiting: what was established is served from the first request on.
    assert (await api.get(f"{WIDGETS}/w")).body["apiVersion"] == "example.com/v1"
    assert (await api.get(f"{second}/w")).body["spec"] == {"color": "red", "replicas": 1}


async def test_a_changed_schema_shapes_what_is_stored_already(api, served, eventually):
    await api.post(CRDS, crd())
    await served(api)
    await api.post(WIDGETS, widget(color="red"))
    changed = (await api.get(f"{CRDS}/widgets.example.com")).body
    properties = changed["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    del properties["color"]
    properties["size"] = {"type": "string", "default": "large"}
    assert (await api.put(f"{CRDS}/widgets.example.com", changed)).code == 200

    async def is_reshaped() -> bool:
        return (await api.get(f"{WIDGETS}/w")).body["spec"] == {"replicas": 1, "size": "large"}

    await eventually(is_reshaped)
    # A second storage version is remembered until somebody says that nothing is stored in the first.
    again = (await api.get(f"{CRDS}/widgets.example.com")).body
    again["spec"]["versions"] = [version("v1", storage=False), version("v2")]
    await api.put(f"{CRDS}/widgets.example.com", again)

    async def is_remembered() -> bool:
        return (await api.get(f"{CRDS}/widgets.example.com")).body["status"]["storedVersions"] == ["v1", "v2"]

    await eventually(is_remembered)
    dropped = (await api.get(f"{CRDS}/widgets.example.com")).body
    dropped["spec"]["versions"] = [version("v2")]
    refused = await api.put(f"{CRDS}/widgets.example.com", dropped)
    assert refused.code == 422
    assert refused.body["details"]["causes"][0]["field"] == "status.storedVersions[0]"


async def test_deleting_a_definition_deletes_its_objects_first(api, served, eventually):
    await api.post(CRDS, crd())
    await served(api)
    held = widget("held", color="red")
    held["metadata"]["finalizers"] = ["example.com/hold"]
    await api.post(WIDGETS, held)
    await api.post(WIDGETS, widget("free", color="red"))
    await api.delete(f"{CRDS}/widgets.example.com")

    async def only_held_is_left() -> bool:
        return [item["metadata"]["name"] for item in (await api.get(WIDGETS)).body["items"]] == ["held"]

    await eventually(only_held_is_left)
    assert (await condition(api, "widgets", "Terminating"))[0] == "True"
    refused = await api.post(WIDGETS, widget("new", color="red"))
    assert refused.code == 405
    assert refused.body["message"] == "create not allowed while custom resource definition is terminating"
    await api.merge(f"{WIDGETS}/held", {"metadata": {"finalizers": None}})

    async def is_gone() -> bool:
        return (await api.get(f"{CRDS}/widgets.example.com")).code == 404

    await eventually(is_gone)
    assert (await api.get(WIDGETS)).code == 404
    assert (await api.get("/apis/example.com")).code == 404


async def test_a_definition_made_again_has_no_memory(api, served, eventually):
    for color in ("red", "blue"):
        await api.post(CRDS, crd())
        await served(api)
        assert (await api.get(WIDGETS)).body["items"] == []
        assert (await api.post(WIDGETS, widget(color=color))).code == 201
        await api.delete(f"{CRDS}/widgets.example.com")

        async def is_gone() -> bool:
            return (await api.get(f"{CRDS}/widgets.example.com")).code == 404

        await eventually(is_gone)


async def test_the_second_of_two_definitions_of_one_name_waits(api, served, eventually):
    await api.post(CRDS, crd())
    await served(api)
    await api.post(CRDS, crd("gadgets", kind="Widget"))

    async def is_refused() -> bool:
        return await condition(api, "gadgets", "NamesAccepted") == ("False", "SingularConflict")

    await eventually(is_refused)
    assert await condition(api, "gadgets", "Established") == ("False", "NotAccepted")
    await api.delete(f"{CRDS}/widgets.example.com")
    await served(api, WIDGETS.replace("widgets", "gadgets"))


async def test_a_deprecated_version_says_so(api, served):
    definition = crd()
    (newest,) = definition["spec"]["versions"]
    old = {**copy.deepcopy(newest), "name": "v1alpha1", "storage": False, "deprecated": True}
    older = {**copy.deepcopy(old), "name": "v1alpha0", "deprecationWarning": "go on"}
    definition["spec"]["versions"] += [old, older]
    await api.post(CRDS, definition)
    await served(api)
    words = "example.com/v1alpha1 Widget is deprecated; use example.com/v1 Widget"
    for name, expected in [("v1alpha1", [f'299 - "{words}"']), ("v1alpha0", ['299 - "go on"']), ("v1", [])]:
        assert (await api.get(WIDGETS.replace("/v1/", f"/{name}/"))).warnings == expected


async def test_rules_of_a_definition_are_asked(api, served):
    definition = crd()
    rules = [{"rule": "self.metadata.name.startsWith('w')", "message": "must start with w"}]
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] = rules
    created = await api.post(CRDS, definition)
    assert (created.code, created.warnings) == (201, [])
    await served(api)
    assert (await api.post(WIDGETS, widget("w1"))).code == 201
    refused = await api.post(WIDGETS, widget("x1"))
    assert refused.code == 422
    assert refused.body["message"].endswith("is invalid: <nil>: Invalid value: must start with w")


def broken(change: Any) -> dict[str, Any]:
    definition = copy.deepcopy(crd())
    change(definition["spec"], definition["spec"]["versions"][0])
    return definition


@pytest.mark.parametrize(
    ("change", "field", "text"),
    [
        (
            lambda spec, _: spec.update(group="other.example"),
            "metadata.name",
            ('must be spec.names.plural+"."+spec.group'),
        ),
        (lambda spec, _: spec.update(scope="Galaxy"), "spec.scope", "supported values"),
        (lambda spec, _: spec["names"].update(kind="Wid_get"), "spec.names.kind", "may have mixed case"),
        (lambda spec, _: spec["names"].update(listKind="Widget"), "spec.names.listKind", "may not be the same"),
        (lambda spec, _: spec["names"].update(shortNames=["W!"]), "spec.names.shortNames[0]", "DNS-1035"),
        (lambda _, one: one.update(storage=False), "spec.versions", "exactly one version marked as storage version"),
        (
            lambda spec, one: spec.update(versions=[one, one | {"storage": False}]),
            "spec.versions",
            "unique version names",
        ),
        (lambda _, one: one.update(name="V1"), "spec.versions[0].name", "DNS-1035"),
        (lambda _, one: one.pop("schema"), "spec.versions[0].schema.openAPIV3Schema", "schemas are required"),
        (
            lambda _, one: one["schema"]["openAPIV3Schema"]["properties"].update(x={}),
            "spec.validation.openAPIV3Schema.properties[x].type",
            "must not be empty for specified object fields",
        ),
        (
            lambda _, one: one["schema"]["openAPIV3Schema"]["properties"].update(x={"type": "integer", "default": "a"}),
            "spec.validation.openAPIV3Schema.properties[x].default",
            "must be of type integer",
        ),
        (
            lambda _, one: one.update(additionalPrinterColumns=[{"name": "X", "type": "colour", "jsonPath": ".x"}]),
            "spec.additionalPrinterColumns[0].type",
            "must be one of",
        ),
        (
            lambda _, one: one["subresources"]["scale"].update(specReplicasPath=".status.x"),
            "spec.subresources.scale.specReplicasPath",
            "should be a json path under .spec",
        ),
        (
            lambda _, one: one.update(selectableFields=[{"jsonPath": ".metadata.name"}]),
            "spec.selectableFields[0].jsonPath",
            "must not point to fields in metadata",
        ),
        (lambda spec, _: spec.update(preserveUnknownFields=True), "spec.preserveUnknownFields", "cannot set to true"),
        (lambda spec, _: spec.update(conversion={"strategy": "Magic"}), "spec.conversion.strategy", "supported values"),
    ],
)
@pytest.mark.long(but_every=4)
async def test_a_broken_definition_is_refused(api, change, field, text):
    answer = await api.post(CRDS, broken(change))
    assert answer.code == 422, answer.body
    causes = {cause["field"]: cause["message"] for cause in answer.body["details"]["causes"]}
    assert field in causes, causes
    assert text in causes[field]


async def test_protected_groups_need_an_approval(api, served):
    definition = crd()
    definition["metadata"]["name"] = "widgets.example.k8s.io"
    definition["spec"]["group"] = "example.k8s.io"
    refused = await api.post(CRDS, definition)
    assert refused.code == 422
    assert "api-approved.kubernetes.io" in refused.body["message"]
    definition["metadata"]["annotations"] = {"api-approved.kubernetes.io": "https://example.com/1"}
    assert (await api.post(CRDS, definition)).code == 201
    await served(api, WIDGETS.replace("example.com", "example.k8s.io"))


async def test_built_in_kinds_cannot_be_taken_over(api, eventually):
    definition = crd("ingresses")
    definition["metadata"] = {
        "name": "ingresses.networking.k8s.io",
        "annotations": {"api-approved.kubernetes.io": "unapproved"},
    }
    definition["spec"]["group"] = "networking.k8s.io"
    definition["spec"]["names"]["kind"] = "Ingress"
    await api.post(CRDS, definition)

    async def is_refused() -> bool:
        found = (await api.get(f"{CRDS}/ingresses.networking.k8s.io")).body
        conditions = (found.get("status") or {}).get("conditions") or []
        return any(item["reason"] == "PluralConflict" for item in conditions)

    await eventually(is_refused)


async def test_protobuf_holds_the_metadata_of_custom_resources_only(api, served):
    await api.post(CRDS, crd())
    await served(api)
    partial = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    reply = await api.get(WIDGETS, accept=partial)
    assert (reply.code, reply.headers.get("content-type")) == (200, partial)
    assert (await api.get(WIDGETS, accept="application/vnd.kubernetes.protobuf")).code == 406


async def test_applying_an_unknown_field_is_refused(api, served):
    await api.post(CRDS, crd())
    await served(api)
    path = f"{WIDGETS}/w?fieldManager=me&fieldValidation=Strict"
    reply = await api.request(
        "PATCH", path, {**widget(), "unknownField": 1}, content_type="application/apply-patch+yaml"
    )
    assert reply.code == 500
    assert reply.body["message"] == (
        "failed to create typed patch object (/w; example.com/v1, Kind=Widget): "
        ".unknownField: field not declared in schema"
    )


async def test_unknown_metadata_of_embedded_objects_is_refused(api, served):
    template = {"type": "object", "x-kubernetes-embedded-resource": True, "x-kubernetes-preserve-unknown-fields": True}
    embedding = version(schema={"openAPIV3Schema": schema(template=template)})
    await api.post(CRDS, crd("widgets", embedding))
    await served(api)
    inner = {"apiVersion": "v1", "kind": "Sub", "metadata": {"name": "s", "unknownSubMeta": 1}}
    reply = await api.request(
        "PATCH",
        f"{WIDGETS}/w?fieldManager=me&fieldValidation=Strict",
        widget(template=inner),
        content_type="application/apply-patch+yaml",
    )
    assert ".spec.template.metadata.unknownSubMeta: field not declared in schema" in reply.body["message"]


async def test_a_column_shows_the_first_of_several_values(api, served):
    columns = [{"name": "Colors", "type": "string", "jsonPath": ".spec.colors[*].name"}]
    colors = {"type": "array", "items": {"type": "object", "properties": {"name": {"type": "string"}}}}
    shown = version(schema={"openAPIV3Schema": schema(colors=colors)}, additionalPrinterColumns=columns)
    await api.post(CRDS, crd("widgets", shown))
    await served(api)
    assert (await api.post(WIDGETS, widget(colors=[{"name": "red"}, {"name": "blue"}]))).code == 201
    table = await api.get(WIDGETS, accept="application/json;as=Table;g=meta.k8s.io;v=v1")
    assert table.body["rows"][0]["cells"] == ["w", "red"]
