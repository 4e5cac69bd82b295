"""Creating, updating and patching: what is kept, what is refused and with which words."""

import asyncio

import pytest

from sextant._shared.foundation.clock import VirtualClock
from tests.support.validation_differential import credentials

from .conftest import running_api

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


def deployment(name="web", **spec):
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "nginx"}]}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec},
    }


async def test_create_sets_what_the_server_owns(api):
    created = (await api.post(CONFIG_MAPS, {"metadata": {"name": "a", "uid": "mine", "generation": 7}})).json
    assert created["apiVersion"], created["kind"] == ("v1", "ConfigMap")
    assert created["metadata"]["namespace"] == "default"
    assert created["metadata"]["uid"] != "mine"
    assert created["metadata"]["creationTimestamp"].endswith("Z")
    assert (await api.get(f"{CONFIG_MAPS}/a")).json == created


async def test_second_create_is_a_conflict(api):
    await api.config_map("a")
    reply = await api.post(CONFIG_MAPS, {"metadata": {"name": "a"}})
    assert (reply.status, reply.json["reason"]) == (409, "AlreadyExists")
    assert reply.message == 'configmaps "a" already exists'


async def test_generated_names_differ(api):
    names = {
        (await api.post(CONFIG_MAPS, {"metadata": {"generateName": "x-"}})).json["metadata"]["name"] for _ in range(9)
    }
    assert len(names) == 9
    assert all(name.startswith("x-") and len(name) == 7 for name in names)


UNRECOGNIZED = "the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind"


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        (b"{", 400, f"{UNRECOGNIZED}; json parse error: "),
        (b"", 400, f"{UNRECOGNIZED}; json parse error: unexpected end of JSON input (<empty>)"),
        (b"[]", 400, f"{UNRECOGNIZED}; json parse error: json: cannot unmarshal array into Go value of type struct"),
        (
            {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "a"}},
            400,
            'Pod in version "v1" cannot be handled as a ConfigMap',
        ),
        (
            {"apiVersion": "v2", "metadata": {"name": "a"}},
            400,
            "the API version in the data (v2) does not match the expected API version (v1)",
        ),
        (
            {"metadata": {"name": "a"}, "data": {"k": 1}},
            400,
            'ConfigMap in version "v1" cannot be handled as a ConfigMap: json: cannot unmarshal number into Go ',
        ),
        ({"metadata": {"name": "a", "namespace": "b"}}, 400, "the namespace of the provided object does not match"),
        (
            {"metadata": {}},
            422,
            'ConfigMap "" is invalid: metadata.name: Required value: name or generateName is required',
        ),
        (
            {"metadata": {"name": "a", "resourceVersion": "5"}},
            500,
            "resourceVersion should not be set on objects to be created",
        ),
    ],
)
async def test_bad_bodies(api, body, status, text):
    reply = await api.post(CONFIG_MAPS, body)
    assert reply.status == status, reply.body
    assert reply.message.startswith(text)


async def test_unknown_and_duplicate_fields(api):
    body = b'{"metadata":{"name":"a"},"bogus":1,"data":{"k":"1","k":"2"}}'
    strict = await api.post(f"{CONFIG_MAPS}?fieldValidation=Strict", body)
    assert strict.status == 400
    assert strict.message == (
        'ConfigMap in version "v1" cannot be handled as a ConfigMap: strict decoding error: '
        'unknown field "bogus", duplicate field "data.k"'
    )
    ignored = await api.post(f"{CONFIG_MAPS}?fieldValidation=Ignore&dryRun=All", body)
    assert (ignored.status, ignored.warnings) == (201, [])
    warned = await api.post(CONFIG_MAPS, body)
    assert warned.warnings == ['299 - "unknown field \\"bogus\\""', '299 - "duplicate field \\"data.k\\""']
    assert warned.json["data"] == {"k": "2"}
    assert "bogus" not in warned.json
    assert (await api.post(f"{CONFIG_MAPS}?fieldValidation=Loud", body)).status == 422


async def test_bodies_in_yaml_and_unknown_media_types(api):
    created = await api.post(
        CONFIG_MAPS, b"metadata: {name: yam}\ndata: {on: 'yes'}\n", content_type="application/yaml"
    )
    assert (created.status, created.json["data"]) == (201, {"true": "yes"})
    refused = await api.post(CONFIG_MAPS, b"x", content_type="text/plain")
    assert (refused.status, refused.json["reason"]) == (415, "UnsupportedMediaType")
    read = await api.get(f"{CONFIG_MAPS}/yam", accept="application/yaml")
    assert b"name: yam" in read.body
    assert (await api.get(f"{CONFIG_MAPS}/yam", accept="image/png")).status == 406


@pytest.mark.slow
async def test_a_body_beyond_three_mebibytes(api):
    reply = await api.post(CONFIG_MAPS, {"metadata": {"name": "a"}, "data": {"k": "x" * (3 << 20)}})
    assert (reply.status, reply.json["reason"]) == (413, "RequestEntityTooLarge")


async def test_dry_run_stores_nothing(api):
    assert (await api.post(f"{CONFIG_MAPS}?dryRun=All", {"metadata": {"name": "a"}})).status == 201
    assert (await api.get(f"{CONFIG_MAPS}/a")).status == 404
    await api.config_map("a")
    assert (await api.post(f"{CONFIG_MAPS}?dryRun=All", {"metadata": {"name": "a"}})).status == 409
    assert (await api.delete(f"{CONFIG_MAPS}/a?dryRun=All")).status == 200
    assert (await api.get(f"{CONFIG_MAPS}/a")).status == 200
    assert (await api.post(f"{CONFIG_MAPS}?dryRun=Some", {"metadata": {"name": "b"}})).status == 422


async def test_update_conflicts(api):
    first = await api.config_map("a")
    changed = {**first, "data": {"a": "c"}}
    second = (await api.put(f"{CONFIG_MAPS}/a", changed)).json
    assert int(second["metadata"]["resourceVersion"]) > int(first["metadata"]["resourceVersion"])
    stale = await api.put(f"{CONFIG_MAPS}/a", {**first, "data": {"a": "d"}})
    assert stale.status == 409
    assert stale.message == (
        'Operation cannot be fulfilled on configmaps "a": the object has been modified; '
        "please apply your changes to the latest version and try again"
    )
    foreign = {**second, "metadata": {**second["metadata"], "uid": "x"}}
    assert (await api.put(f"{CONFIG_MAPS}/a", foreign)).status == 409
    assert (await api.put(f"{CONFIG_MAPS}/b", second)).status == 400
    missing = {"metadata": {"name": "b"}}
    assert (await api.put(f"{CONFIG_MAPS}/b", missing)).status == 404


async def test_an_update_without_a_version_writes_over_what_is_there(api):
    """``helm upgrade`` marks its releases so."""
    await api.config_map("a")
    body = {"metadata": {"name": "a"}, "data": {"new": "1"}}
    reply = await api.put(f"{CONFIG_MAPS}/a", body)
    assert (reply.status, reply.json["data"]) == (200, {"new": "1"})
    lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/a"
    assert (await api.put(lease, {"metadata": {"name": "a"}})).status == 201
    refused = await api.put(lease, {"metadata": {"name": "a"}})
    assert refused.message.endswith("metadata.resourceVersion: Invalid value: 0: must be specified for an update")


async def test_an_update_without_change_writes_nothing(api):
    first = await api.config_map("a")
    events = await api.watch(f"{CONFIG_MAPS}?resourceVersion={first['metadata']['resourceVersion']}")
    same = await api.put(f"{CONFIG_MAPS}/a", first)
    assert same.json["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]
    await api.config_map("b")
    assert await events.take(1) == [("ADDED", "b")]


async def test_lease_is_created_by_put(api):
    leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    reply = await api.put(f"{leases}/l", {"metadata": {"name": "l"}, "spec": {"holderIdentity": "me"}})
    assert reply.status == 201
    assert (await api.get(f"{leases}/l")).json["spec"] == {"holderIdentity": "me"}


async def test_generation_counts_changes_of_the_spec(api):
    created = (await api.post(DEPLOYMENTS, deployment())).json
    assert created["metadata"]["generation"] == 1
    scaled = (await api.patch(f"{DEPLOYMENTS}/web", {"spec": {"replicas": 3}})).json
    labelled = (await api.patch(f"{DEPLOYMENTS}/web", {"metadata": {"labels": {"x": "y"}}})).json
    assert [scaled["metadata"]["generation"], labelled["metadata"]["generation"]] == [2, 2]


async def test_status_and_spec_have_their_own_endpoints(api):
    await api.post(DEPLOYMENTS, {**deployment(), "status": {"replicas": 5}})
    path = f"{DEPLOYMENTS}/web"
    assert "replicas" not in (await api.get(path)).json.get("status", {})
    via_status = await api.patch(f"{path}/status", {"status": {"replicas": 2}, "spec": {"replicas": 9}})
    assert (via_status.json["status"]["replicas"], via_status.json["spec"]["replicas"]) == (2, 1)
    via_main = await api.patch(path, {"status": {"replicas": 7}, "spec": {"replicas": 4}})
    assert (via_main.json["status"]["replicas"], via_main.json["spec"]["replicas"]) == (2, 4)
    managers = {(e["manager"], e.get("subresource", "")) for e in via_main.json["metadata"]["managedFields"]}
    assert managers == {("unknown", ""), ("unknown", "status")}


async def test_types_are_checked_as_go_does(api):
    reply = await api.post(DEPLOYMENTS, deployment(replicas="x"))
    assert reply.status == 400
    assert reply.message == (
        'Deployment in version "v1" cannot be handled as a Deployment: json: cannot unmarshal string into Go struct '
        "field "
        "DeploymentSpec.spec.replicas of type int32"
    )


async def test_immutable_selector(api):
    await api.post(DEPLOYMENTS, deployment())
    reply = await api.patch(f"{DEPLOYMENTS}/web", {"spec": {"selector": {"matchLabels": {"app": "other"}}}})
    assert reply.status == 422
    assert "field is immutable" in reply.message


async def test_a_node_registers_with_its_status_and_other_kinds_begin_without(api):
    status = {"capacity": {"pods": "5"}}
    node = await api.post("/api/v1/nodes", {"metadata": {"name": "n"}, "status": status})
    assert node.json["status"]["capacity"] == {"pods": "5"}
    web = await api.post(DEPLOYMENTS, {**deployment(), "status": {"replicas": 7}})
    assert "replicas" not in web.json["status"]


async def test_certificate_requests_name_their_maker_and_keep_their_verdict(api):
    path = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    spec = {
        "request": credentials()["$REQUEST"],
        "signerName": "example.com/s",
        "usages": ["client auth"],
        "username": "somebody else",
    }
    made = await api.post(path, {"metadata": {"name": "c"}, "spec": spec})
    assert made.json["spec"]["username"] == "system:anonymous"
    approved = made.json | {"status": {"conditions": [{"type": "Approved", "status": "True"}], "certificate": "eA=="}}
    verdict = await api.put(f"{path}/c/approval", approved)
    assert verdict.status == 200, verdict.message
    assert "certificate" not in verdict.json["status"]
    assert verdict.json["status"]["conditions"][0]["lastUpdateTime"]
    assert (await api.put(f"{path}/c/status", verdict.json | {"status": {"conditions": []}})).status == 422
    plain = await api.put(f"{path}/c/status", verdict.json)
    assert [item["type"] for item in plain.json["status"]["conditions"]] == ["Approved"]
    both = [*plain.json["status"]["conditions"], {"type": "Denied", "status": "True"}]
    refused = await api.put(f"{path}/c/approval", plain.json | {"status": {"conditions": both}})
    assert "Approved and Denied conditions are mutually exclusive" in refused.message
    taken = await api.put(f"{path}/c/approval", plain.json | {"status": {}})
    assert 'updates may not remove a condition of type "Approved"' in taken.message


# -------------------------------------------------------------------------------------------------------------- patches
async def test_json_patch(api):
    await api.config_map("a")
    path = f"{CONFIG_MAPS}/a"
    ops = [{"op": "test", "path": "/data/a", "value": "b"}, {"op": "add", "path": "/data/c", "value": "d"}]
    assert (await api.patch(path, ops, "json-patch+json")).json["data"] == {"a": "b", "c": "d"}
    failed = await api.patch(path, [{"op": "test", "path": "/data/a", "value": "x"}], "json-patch+json")
    assert (failed.status, failed.json["reason"]) == (422, "Invalid")
    assert failed.message == "the server rejected our request due to an error in our request"
    assert failed.json["details"] == {}, "upstream does not tell, and kubectl prints the message only without causes"
    assert (await api.patch(path, [{"op": "fly"}], "json-patch+json")).status == 422
    assert (await api.patch(path, {"data": {}}, "cbor-patch")).status == 415


@pytest.mark.parametrize(
    ("patch", "shown", "problem"),
    [
        ({"data": {"c": 3}}, "map[data:map[c:3]]", "cannot convert int64 to string"),
        ({"data": {"c": True}}, "map[data:map[c:true]]", "unrecognized type: string"),
        ({"immutable": "no"}, "map[immutable:no]", "unrecognized type: bool"),
        ({"data": "x"}, "map[data:x]", "cannot restore map from string"),
    ],
)
async def test_a_strategic_merge_patch_of_a_wrong_type_says_the_patch(api, patch, shown, problem):
    await api.config_map("a")
    failed = await api.patch(f"{CONFIG_MAPS}/a", patch, "strategic-merge-patch+json")
    assert (failed.status, failed.json["reason"]) == (422, "Invalid")
    assert failed.json["details"]["causes"] == [
        {"reason": "FieldValueInvalid", "field": "patch", "message": f'Invalid value: "{shown}": {problem}'}
    ]


async def test_a_merge_patch_of_a_wrong_type_says_the_result_and_one_that_is_no_object_is_refused(api):
    await api.config_map("a")
    path = f"{CONFIG_MAPS}/a"
    failed = await api.patch(path, {"data": {"c": 3}}, "merge-patch+json")
    assert "json: cannot unmarshal number into Go struct field ConfigMap.data of type string" in failed.message
    assert (await api.patch(path, "x", "merge-patch+json")).message == (
        "error decoding patch: json: cannot unmarshal string into Go value of type map[string]interface {}"
    )


async def test_strategic_merge_patch_merges_containers_by_name(api):
    await api.post(DEPLOYMENTS, deployment())
    containers = [{"name": "side", "image": "busybox"}]
    patch = {"spec": {"template": {"spec": {"containers": containers}}}}
    merged = await api.patch(f"{DEPLOYMENTS}/web", patch, "strategic-merge-patch+json")
    assert {c["name"] for c in merged.json["spec"]["template"]["spec"]["containers"]} == {"c", "side"}
    replaced = await api.patch(f"{DEPLOYMENTS}/web", patch)
    assert [c["name"] for c in replaced.json["spec"]["template"]["spec"]["containers"]] == ["side"]


async def test_a_patch_cannot_rename(api):
    await api.config_map("a")
    assert (await api.patch(f"{CONFIG_MAPS}/a", {"metadata": {"name": "b"}})).status == 400
    assert (await api.patch(f"{CONFIG_MAPS}/a", {"metadata": {"resourceVersion": "1"}})).status == 409
    assert (await api.patch(f"{CONFIG_MAPS}/missing", {})).status == 404


async def test_server_side_apply(api):
    path = f"{CONFIG_MAPS}/a"
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": "1", "own": "x"}}
    created = await api.apply(path, body, "one")
    assert created.status == 201
    again = await api.apply(path, body, "one")
    assert (again.status, again.json["metadata"]["resourceVersion"]) == (
        200,
        created.json["metadata"]["resourceVersion"],
    )
    theirs = {**body, "data": {"k": "2"}}
    conflict = await api.apply(path, theirs, "two")
    assert conflict.status == 409
    assert conflict.json["details"]["causes"][0]["reason"] == "FieldManagerConflict"
    assert (await api.apply(path, theirs, "two", force=True)).json["data"] == {"k": "2", "own": "x"}
    dropped = await api.apply(path, {**body, "data": {}}, "one")
    assert dropped.json["data"] == {"k": "2"}


async def test_apply_makes_an_exported_object_again_but_never_one_with_a_uid(api):
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "old", "resourceVersion": "7"}}
    assert (await api.apply(f"{CONFIG_MAPS}/old", body, "m")).status == 201
    body["metadata"] |= {"name": "gone", "uid": "u-7"}
    refused = await api.apply(f"{CONFIG_MAPS}/gone", body, "m")
    assert refused.status == 409
    assert "the provided object specified uid u-7, and no existing object was found" in refused.message


async def test_apply_asks_for_a_manager(api):
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
    reply = await api.patch(f"{CONFIG_MAPS}/a", body, "apply-patch+yaml")
    assert reply.status == 422
    assert (
        reply.message
        == 'PatchOptions.meta.k8s.io "" is invalid: fieldManager: Required value: is required for apply patch'
    )
    managed = {**body, "metadata": {"name": "a", "managedFields": [{"manager": "x"}]}}
    assert (await api.apply(f"{CONFIG_MAPS}/a", managed, "m")).message == "metadata.managedFields must be nil"


@pytest.mark.slow
async def test_concurrent_patches_all_count(api):
    await api.config_map("a")
    replies = await asyncio.gather(*[api.patch(f"{CONFIG_MAPS}/a", {"data": {f"k{n}": "v"}}) for n in range(20)])
    assert {reply.status for reply in replies} == {200}
    assert len((await api.get(f"{CONFIG_MAPS}/a")).json["data"]) == 21


SUBJECT = {"kind": "ServiceAccount", "name": "a", "namespace": "default"}
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "app:1"}]}}
CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
TOKEN = {"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}


@pytest.mark.parametrize(
    ("path", "kind", "body"),
    [
        (
            "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings",
            "rbac.authorization.k8s.io/v1 RoleBinding",
            {
                "subjects": [SUBJECT, {"kind": "User", "name": "u"}],
                "roleRef": {"kind": "Role", "name": "r", "apiGroup": "rbac.authorization.k8s.io"},
            },
        ),
        (
            "/apis/apps/v1/namespaces/default/statefulsets",
            "apps/v1 StatefulSet",
            {
                "spec": {
                    "serviceName": "s",
                    "selector": {"matchLabels": {"a": "b"}},
                    "template": TEMPLATE,
                    "volumeClaimTemplates": [CLAIM],
                }
            },
        ),
        ("/api/v1/namespaces/default/secrets", "v1 Secret", {"stringData": {"a": "b"}}),
        (
            "/apis/apps/v1/namespaces/default/deployments",
            "apps/v1 Deployment",
            {
                "spec": {
                    "selector": {"matchLabels": {"a": "b"}},
                    "template": {**TEMPLATE, "spec": {**TEMPLATE["spec"], "volumes": [TOKEN]}},
                }
            },
        ),
    ],
)
async def test_the_same_apply_again_writes_nothing(tmp_path, path, kind, body):
    clock = VirtualClock(start=1_800_000_000.0)
    version, name = kind.split()
    applied = {"apiVersion": version, "kind": name, "metadata": {"name": "x"}, **body}
    async with running_api(tmp_path, clock) as api:
        first = await api.apply(f"{path}/x", applied, "me")
        assert first.status == 201, first.body
        versions = set()
        for _ in range(3):
            await clock.advance(10)
            versions.add((await api.apply(f"{path}/x", applied, "me")).json["metadata"]["resourceVersion"])
        # the second may still change who owns a default
        assert len(versions) == 1
        assert versions == {first.json["metadata"]["resourceVersion"]}


async def test_what_controller_runtime_expects_of_dry_runs_and_lists(api):
    path, made = "/api/v1/namespaces/default/configmaps", await api.config_map("a")
    copied = {**made, "metadata": {**made["metadata"], "name": "b"}}
    assert (await api.post(f"{path}?dryRun=All", copied)).status == 201
    listed = await api.get(path, accept="application/json, application/vnd.kubernetes.protobuf")
    assert listed.json["items"] == [{"metadata": made["metadata"], "data": made["data"]}]


async def test_what_laxer_rules_let_in_can_be_changed_but_not_made_worse(api, monkeypatch):
    stored = deployment()
    stored["spec"]["template"]["spec"] |= {"hostUsers": False, "hostPID": True}
    assert (await api.post(DEPLOYMENTS, stored)).status == 422
    with monkeypatch.context() as earlier:
        earlier.setattr("sextant._shared.kube.kinds.strategies.podspec._check_host_users", lambda *_: [])
        assert (await api.post(DEPLOYMENTS, stored)).status == 201
    assert (await api.patch(f"{DEPLOYMENTS}/web", {"spec": {"replicas": 0}})).status == 200
    worse = await api.patch(f"{DEPLOYMENTS}/web", {"spec": {"template": {"spec": {"hostIPC": True}}}})
    assert [cause["field"] for cause in worse.json["details"]["causes"]] == ["spec.template.spec.HostIPC"]
