"""Server-side apply and the tracking of managed fields."""

import orjson
import pytest

from sextant._shared.kube.apimachinery import fieldset, managedfields
from sextant._shared.kube.apimachinery.meta import clone
from sextant._shared.kube.apimachinery.schema import compile_schema
from sextant._shared.kube.apimachinery.status import StatusError

REF = "#/"
DEFINITIONS = {
    "Meta": {
        "type": "object",
        "properties": {
            "name": {"type": "string"},
            "namespace": {"type": "string"},
            "uid": {"type": "string"},
            "resourceVersion": {"type": "string"},
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            "annotations": {"type": "object", "additionalProperties": {"type": "string"}},
            "finalizers": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
        },
    },
    "Spec": {
        "type": "object",
        "properties": {
            "replicas": {"type": "integer"},
            "paused": {"type": "boolean"},
            "selector": {"type": "object", "x-kubernetes-map-type": "atomic"},
            "args": {"type": "array", "items": {"type": "string"}},
            "template": {"$ref": "#/Template"},
        },
    },
    "Template": {"type": "object", "properties": {"containers": {"$ref": "#/Containers"}}},
    "Containers": {
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
        "items": {
            "type": "object",
            "properties": {
                "name": {"type": "string"},
                "image": {"type": "string"},
                "ports": {
                    "type": "array",
                    "x-kubernetes-list-type": "map",
                    "x-kubernetes-list-map-keys": ["containerPort", "protocol"],
                    "items": {
                        "type": "object",
                        "properties": {
                            "containerPort": {"type": "integer"},
                            "protocol": {"type": "string"},
                            "name": {"type": "string"},
                        },
                    },
                },
            },
        },
    },
}
ROOT = {
    "type": "object",
    "properties": {
        "apiVersion": {"type": "string"},
        "kind": {"type": "string"},
        "metadata": {"$ref": "#/Meta"},
        "spec": {"$ref": "#/Spec"},
        "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    },
}
SCHEMA = compile_schema(ROOT, lambda ref: DEFINITIONS[ref.removeprefix(REF)])
T1, T2, T3 = (f"2026-01-0{day}T00:00:00Z" for day in (1, 2, 3))


def deployment(spec=None, **metadata):
    doc = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop", **metadata}}
    return doc if spec is None else {**doc, "spec": spec}


def containers(*items):
    return {"template": {"containers": list(items)}}


def apply(live, doc, manager="me", *, force=False, now=T1, **options):
    before = orjson.dumps([live, doc])
    done = managedfields.apply(
        live, doc, manager=manager, api_version="apps/v1", schema=SCHEMA, force=force, now=now, **options
    )
    assert orjson.dumps([live, doc]) == before
    return stored(done)


def update(live, change, manager="editor", now=T2, **options):
    new = clone(live)
    change(new)
    managedfields.track_update(new, live, manager=manager, api_version="apps/v1", schema=SCHEMA, now=now, **options)
    return new


def created(doc, manager="creator", now=T1):
    new = clone(doc)
    managedfields.track_update(new, None, manager=manager, api_version="apps/v1", schema=SCHEMA, now=now)
    return stored(new)


def stored(doc):
    doc["metadata"]["uid"] = "u1"
    return doc


def owners(doc):
    entries = doc["metadata"].get("managedFields", [])
    return {(entry["manager"], entry["operation"]): entry["fieldsV1"] for entry in entries}


def times(doc):
    return {entry["manager"]: entry["time"] for entry in doc["metadata"].get("managedFields", [])}


def test_apply_creates_and_owns_exactly_what_was_applied():
    live = apply(
        None,
        deployment(
            {"replicas": 3, "selector": {"a": "b"}, **containers({"name": "a", "image": "i"})}, labels={"x": "y"}
        ),
    )
    assert live["metadata"]["managedFields"] == [
        {
            "manager": "me",
            "operation": "Apply",
            "apiVersion": "apps/v1",
            "time": T1,
            "fieldsType": "FieldsV1",
            "fieldsV1": {
                "f:metadata": {"f:labels": {"f:x": {}}},
                "f:spec": {
                    "f:replicas": {},
                    "f:selector": {},
                    "f:template": {"f:containers": {'k:{"name":"a"}': {".": {}, "f:image": {}, "f:name": {}}}},
                },
            },
        }
    ]


def test_applying_the_same_again_changes_nothing_not_even_the_time():
    doc = deployment({"replicas": 3, **containers({"name": "a", "image": "i"})})
    live = apply(None, doc)
    assert apply(live, doc, now=T2) == live


def test_a_field_that_another_manager_set_is_a_conflict():
    live = update(
        apply(None, deployment({"replicas": 3})),
        lambda doc: doc["spec"].update(replicas=5),
        "kubectl-client-side-apply",
    )
    assert owners(live) == {("kubectl-client-side-apply", "Update"): {"f:spec": {"f:replicas": {}}}}
    with pytest.raises(StatusError) as caught:
        apply(live, deployment({"replicas": 3}))
    assert caught.value.code == 409
    assert str(caught.value) == (
        'Apply failed with 1 conflict: conflict with "kubectl-client-side-apply" using apps/v1: .spec.replicas'
    )
    assert caught.value.details["causes"] == [
        {
            "reason": "FieldManagerConflict",
            "message": 'conflict with "kubectl-client-side-apply" using apps/v1',
            "field": ".spec.replicas",
        }
    ]


def test_several_conflicts_are_listed_by_manager():
    doc = deployment({"replicas": 1, "paused": True, **containers({"name": "a", "image": "1"})})
    live = apply(apply(None, doc, "one"), deployment({"replicas": 1}), "two")
    with pytest.raises(StatusError) as caught:
        apply(live, deployment({"replicas": 2, **containers({"name": "a", "image": "2"})}))
    assert str(caught.value) == (
        'Apply failed with 3 conflicts: conflicts with "one":\n- .spec.replicas\n'
        '- .spec.template.containers[name="a"].image\nconflicts with "two":\n- .spec.replicas'
    )


def test_force_takes_the_field_and_leaves_the_rest():
    live = apply(None, deployment({"replicas": 1, "paused": True}), "one")
    live = apply(live, deployment({"replicas": 2}), "two", force=True, now=T2)
    assert live["spec"] == {"replicas": 2, "paused": True}
    assert owners(live) == {
        ("one", "Apply"): {"f:spec": {"f:paused": {}}},
        ("two", "Apply"): {"f:spec": {"f:replicas": {}}},
    }


def test_equal_values_are_shared_and_the_last_owner_removes_them():
    live = apply(apply(None, deployment({"replicas": 1}), "one"), deployment({"replicas": 1}), "two")
    assert set(owners(live)) == {("one", "Apply"), ("two", "Apply")}
    live = apply(live, deployment({}), "one")
    assert live["spec"]["replicas"] == 1
    assert owners(live) == {("one", "Apply"): {"f:spec": {}}, ("two", "Apply"): {"f:spec": {"f:replicas": {}}}}
    live = apply(live, deployment(), "two")
    assert "replicas" not in live.get("spec", {})


def test_dropping_the_last_label_leaves_the_rest_of_the_metadata():
    labelled = deployment({"replicas": 1})
    labelled["metadata"]["labels"] = {"a": "b"}
    live = apply(None, labelled)
    live["metadata"] |= {"uid": "u1", "resourceVersion": "7"}
    live = apply(live, deployment({"replicas": 1}), now=T2)
    kept = {key: value for key, value in live["metadata"].items() if key != "managedFields"}
    assert kept == {**deployment()["metadata"], "uid": "u1", "resourceVersion": "7"}


def test_dropped_list_items_go_and_items_of_others_stay():
    live = apply(None, deployment(containers({"name": "a", "image": "1"}, {"name": "b", "image": "1"})))
    live = update(live, lambda doc: doc["spec"]["template"]["containers"].append({"name": "c", "image": "9"}))
    live = apply(live, deployment(containers({"name": "b", "image": "1"})), now=T3)
    assert live["spec"]["template"]["containers"] == [{"name": "b", "image": "1"}, {"name": "c", "image": "9"}]


def test_fields_that_others_added_to_my_item_keep_the_item_alive():
    live = apply(None, deployment(containers({"name": "a", "image": "1"})))
    live = apply(live, deployment(containers({"name": "a", "ports": [{"containerPort": 80}]})), "other")
    live = apply(live, deployment({}), now=T3)
    assert live["spec"]["template"]["containers"] == [{"name": "a", "ports": [{"containerPort": 80}]}]


def test_the_default_protocol_is_part_of_the_key():
    live = apply(None, deployment(containers({"name": "a", "ports": [{"containerPort": 80}]})))
    live["spec"]["template"]["containers"][0]["ports"][0]["protocol"] = "TCP"
    live = apply(live, deployment(containers({"name": "a", "ports": [{"containerPort": 80, "name": "web"}]})), now=T2)
    assert live["spec"]["template"]["containers"][0]["ports"] == [
        {"containerPort": 80, "protocol": "TCP", "name": "web"}
    ]
    ports = owners(live)["me", "Apply"]["f:spec"]["f:template"]["f:containers"]['k:{"name":"a"}']["f:ports"]
    assert list(ports) == ['k:{"containerPort":80,"protocol":"TCP"}']


def test_sets_merge_and_atomic_values_replace():
    live = apply(None, deployment({"args": ["a"], "selector": {"x": "1"}}, finalizers=["x/a", "x/b"]))
    live = apply(live, deployment({}, finalizers=["x/c"]), "other")
    assert sorted(live["metadata"]["finalizers"]) == ["x/a", "x/b", "x/c"]
    assert owners(live)["other", "Apply"]["f:metadata"] == {"f:finalizers": {'v:"x/c"': {}}}
    live = apply(live, deployment({"args": ["b"], "selector": {"y": "2"}}, finalizers=["x/b"]), now=T2)
    assert sorted(live["metadata"]["finalizers"]) == ["x/b", "x/c"]
    assert live["spec"] == {"args": ["b"], "selector": {"y": "2"}}


def test_the_applied_order_of_items_wins():
    live = apply(None, deployment(containers({"name": "a"}, {"name": "b"}, {"name": "c"})))
    live = apply(live, deployment(containers({"name": "c"}, {"name": "a"}, {"name": "b"})))
    assert [item["name"] for item in live["spec"]["template"]["containers"]] == ["c", "a", "b"]


@pytest.mark.parametrize(
    ("doc", "code", "text"),
    [
        ({**deployment(), "apiVersion": "apps/v2"}, 400, "Specified patch version: apps/v2, expected: apps/v1"),
        (deployment(managedFields=[]), 400, "metadata.managedFields must be nil"),
        (
            deployment({"bogus": 1}),
            500,
            (
                "failed to create typed patch object (shop/web; apps/v1, Kind=Deployment): .spec.bogus: field not "
                "declared in schema"
            ),
        ),
        (
            deployment(containers({"name": "a"}, {"name": "a"})),
            500,
            '.spec.template.containers: duplicate entries for key [name="a"]',
        ),
        (deployment(containers({"image": "a"})), 500, "omits all key fields"),
        (
            deployment(containers({"name": "a", "foo": 1})),
            500,
            '.spec.template.containers[name="a"].foo: field not declared in schema',
        ),
    ],
)
def test_documents_that_cannot_be_applied(doc, code, text):
    with pytest.raises(StatusError) as caught:
        apply(None, doc)
    assert caught.value.code == code
    assert text in str(caught.value)


def test_nesting_is_limited():
    value = {}
    for _ in range(500):
        value = {"a": value}
    document = {**deployment(), "status": value}
    with pytest.raises(StatusError, match="exceeded max depth"):
        managedfields.apply(None, document, manager="me", api_version="apps/v1", schema=SCHEMA, force=False, now=T1)


def test_fields_that_the_endpoint_resets_are_not_owned():
    live = apply(None, {**deployment({"replicas": 1}), "status": {"x": 1}}, reset_fields=(("status",),))
    assert owners(live) == {("me", "Apply"): {"f:spec": {"f:replicas": {}}}}


def test_create_gives_every_field_to_its_writer():
    live = created(deployment({"replicas": 1, **containers({"name": "a", "image": "i"})}, labels={"x": "y"}))
    assert owners(live) == {
        ("creator", "Update"): {
            "f:metadata": {"f:labels": {".": {}, "f:x": {}}},
            "f:spec": {
                "f:replicas": {},
                "f:template": {"f:containers": {".": {}, 'k:{"name":"a"}': {".": {}, "f:image": {}, "f:name": {}}}},
            },
        }
    }


def test_updates_take_only_what_they_change_and_only_then_the_time_moves():
    live = created(deployment({"replicas": 1, "paused": True}))
    assert update(live, lambda doc: None, "creator")["metadata"]["managedFields"] == live["metadata"]["managedFields"]
    live = update(live, lambda doc: doc["spec"].update(replicas=2))
    assert times(live) == {"creator": T1, "editor": T2}
    assert owners(live)["editor", "Update"] == {"f:spec": {"f:replicas": {}}}
    live = update(live, lambda doc: doc["spec"].pop("paused"), now=T3)
    assert "creator" not in times(live)
    assert times(live)["editor"] == T2


def test_subresources_are_tracked_apart_and_ignore_sent_entries():
    live = created(deployment({"replicas": 1}))

    def change(doc):
        doc["status"] = {"ready": 1}
        doc["metadata"]["managedFields"] = [{}]

    live = update(live, change, "controller", subresource="status")
    entry = live["metadata"]["managedFields"][-1]
    assert (entry["manager"], entry["subresource"]) == ("controller", "status")
    assert set(times(live)) == {"creator", "controller"}


@pytest.mark.parametrize("reset", [[], [{}]])
def test_managers_are_forgotten_on_request(reset):
    live = created(deployment({"replicas": 1}))
    live = update(live, lambda doc: doc["metadata"].update(managedFields=reset))
    assert "managedFields" not in live["metadata"]
    assert "managedFields" not in update(live, lambda doc: doc["spec"].update(replicas=2))["metadata"]


def test_clients_that_drop_or_garble_the_entries_do_not_lose_them():
    live = created(deployment({"replicas": 1}))
    for sent in (
        None,
        [{"manager": "x"}],
        "garbage",
        [{"operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {"bad": 1}}],
    ):
        assert times(update(live, lambda doc, sent=sent: doc["metadata"].update(managedFields=sent))) == {"creator": T1}


def test_the_first_apply_gives_untracked_fields_to_an_owner_of_their_own():
    live = stored(deployment({"replicas": 1}))
    with pytest.raises(StatusError, match=r'conflict with "before-first-apply" using apps/v1: \.spec\.replicas'):
        apply(live, deployment({"replicas": 2}))
    assert set(owners(apply(live, deployment({"paused": True})))) == {("before-first-apply", "Update"), ("me", "Apply")}


def test_update_managers_beyond_ten_are_merged_into_one():
    live = created(deployment({}, labels={"l": "0"}))
    for number in range(15):
        live = update(
            live,
            lambda doc, n=number: doc["metadata"]["labels"].update({f"l{n}": "x"}),
            f"m{number:02}",
            f"2026-01-01T00:00:{number:02}Z",
        )
    assert len(live["metadata"]["managedFields"]) == managedfields.MAXIMUM_UPDATE_MANAGERS
    ancient = owners(live)[managedfields.ANCIENT, "Update"]
    assert {"f:l0", "f:l1", "f:l5"} <= set(ancient["f:metadata"]["f:labels"])


def test_kubectl_moves_from_client_side_to_server_side_without_conflicts():
    first = deployment({"replicas": 1, **containers({"name": "a", "image": "1"})})
    note = {managedfields.LAST_APPLIED: orjson.dumps(first).decode()}
    live = created({**first, "metadata": {**first["metadata"], "annotations": note}}, "kubectl-client-side-apply")
    second = deployment({"replicas": 2, **containers({"name": "a", "image": "1"})})
    live = apply(live, second, "kubectl", now=T2)
    assert live["spec"]["replicas"] == 2
    assert orjson.loads(live["metadata"]["annotations"][managedfields.LAST_APPLIED]) == second
    with pytest.raises(StatusError, match="conflict"):
        apply(live, deployment({"replicas": 3}), "someone-else")


def test_sets_follow_a_field_that_has_become_atomic():
    live = created(deployment({"replicas": 1}))
    live["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"]["f:selector"] = {".": {}, "f:a": {}}
    live = apply(live, deployment({"paused": True}))
    assert owners(live)["creator", "Update"]["f:spec"] == {"f:replicas": {}, "f:selector": {}}


def test_documents_without_a_schema_are_deduced():
    doc = {"apiVersion": "x/v1", "kind": "W", "metadata": {"name": "a"}, "spec": {"a": {"b": 1}, "l": [1, {"c": 2}]}}
    live = managedfields.apply(None, doc, manager="me", api_version="x/v1", schema=None, force=False, now=T1)
    assert owners(live)["me", "Apply"] == {"f:spec": {".": {}, "f:a": {".": {}, "f:b": {}}, "f:l": {}}}


def test_field_sets_read_back_what_they_write():
    text = b'{"f:a":{".":{},"f:b":{}},"f:l":{"k:{\\"name\\":\\"x\\"}":{},"v:\\"s\\"":{},"i:0":{}},"x:y":{}}'
    found = fieldset.decode(text)
    assert set(found["f:l"]) == {'k:{"name":"x"}', 'v:"s"', "i:0"}
    assert "x:y" not in found
    assert fieldset.decode(fieldset.encode(found)) == found
    assert [fieldset.path_text(path) for path in fieldset.iterate(found)] == [
        ".a",
        ".a.b",
        '.l[name="x"]',
        '.l[="s"]',
        ".l[0]",
    ]
    assert fieldset.has(found, ("f:a", "f:b"))
    assert not fieldset.has(found, ("f:l",))


@pytest.mark.parametrize(
    "text", [b"[]", b"{", b'{"a":{}}', b'{"k:x":{}}', b'{"f:a":1}', b'{"f:a":' * 300 + b"{}" + b"}" * 300]
)
def test_malformed_field_sets_are_refused(text):
    with pytest.raises(fieldset.FieldSetError):
        fieldset.decode(text)
