"""Deleting: at once, gracefully, behind finalizers, in bulk."""

import asyncio

import pytest

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"


async def pod(api, name="p", **spec):
    body = {"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "nginx"}], **spec}}
    reply = await api.post(PODS, body)
    assert reply.status == 201, reply.body
    return reply.json


async def test_deletes_at_once(api):
    created = await api.config_map("a")
    reply = await api.delete(f"{CONFIG_MAPS}/a")
    assert reply.status == 200
    assert reply.json["status"] == "Success"
    assert reply.json["details"] == {"name": "a", "kind": "configmaps", "uid": created["metadata"]["uid"]}
    assert (await api.get(f"{CONFIG_MAPS}/a")).status == 404
    assert (await api.delete(f"{CONFIG_MAPS}/a")).status == 404


async def test_finalizers_hold_until_the_last_is_taken(api):
    await api.config_map("a", finalizers=["example.com/one", "example.com/two"])
    marked = await api.delete(f"{CONFIG_MAPS}/a")
    metadata = marked.json["metadata"]
    assert (metadata["deletionGracePeriodSeconds"], len(metadata["finalizers"])) == (0, 2)
    again = await api.delete(f"{CONFIG_MAPS}/a")
    assert again.json["metadata"]["resourceVersion"] == metadata["resourceVersion"]
    added = await api.patch(
        f"{CONFIG_MAPS}/a", {"metadata": {"finalizers": [*metadata["finalizers"], "example.com/three"]}}
    )
    assert (added.status, added.json["reason"]) == (422, "Invalid")
    await api.patch(f"{CONFIG_MAPS}/a", {"metadata": {"finalizers": ["example.com/two"]}})
    last = await api.patch(f"{CONFIG_MAPS}/a", {"metadata": {"finalizers": None}})
    assert last.status == 200
    assert (await api.get(f"{CONFIG_MAPS}/a")).status == 404


@pytest.mark.parametrize(
    ("policy", "finalizers"), [("Foreground", ["foregroundDeletion"]), ("Orphan", ["orphan"]), ("Background", None)]
)
async def test_propagation(api, policy, finalizers):
    await api.config_map("a")
    reply = await api.delete(
        f"{CONFIG_MAPS}/a", {"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy}
    )
    left = await api.get(f"{CONFIG_MAPS}/a")
    if finalizers is None:
        assert left.status == 404
    else:
        assert reply.status == 200
        assert left.json["metadata"]["finalizers"] == finalizers
        assert left.json["metadata"]["deletionTimestamp"]


async def test_options_of_the_query(api):
    await api.config_map("a")
    await api.delete(f"{CONFIG_MAPS}/a?propagationPolicy=Orphan")
    assert (await api.get(f"{CONFIG_MAPS}/a")).json["metadata"]["finalizers"] == ["orphan"]
    assert (await api.delete(f"{CONFIG_MAPS}/a?propagationPolicy=Maybe")).status == 422
    assert (await api.delete(f"{CONFIG_MAPS}/a", {"kind": "Pod"})).status == 400
    assert (await api.delete(f"{CONFIG_MAPS}/a", {"gracePeriodSeconds": "x"})).status == 400
    assert (await api.delete(f"{CONFIG_MAPS}/a", {"gracePeriodSeconds": True})).status == 400


async def test_preconditions(api):
    created = await api.config_map("a")
    wrong = await api.delete(f"{CONFIG_MAPS}/a", {"preconditions": {"uid": "other"}})
    assert wrong.status == 409
    assert (
        f"the UID in the precondition (other) does not match the UID in record ({created['metadata']['uid']})"
        in wrong.message
    )
    assert (await api.delete(f"{CONFIG_MAPS}/a", {"preconditions": {"resourceVersion": "1"}})).status == 409
    assert (await api.delete(f"{CONFIG_MAPS}/a", {"preconditions": {"uid": created["metadata"]["uid"]}})).status == 200


async def test_an_unassigned_pod_goes_at_once(api):
    await pod(api)
    assert (await api.delete(f"{PODS}/p")).json["kind"] == "Pod"
    assert (await api.get(f"{PODS}/p")).status == 404


async def test_a_running_pod_gets_its_time(api):
    await pod(api, nodeName="n", terminationGracePeriodSeconds=17)
    marked = (await api.delete(f"{PODS}/p")).json["metadata"]
    assert marked["deletionGracePeriodSeconds"] == 17
    assert marked["deletionTimestamp"] > marked["creationTimestamp"]
    longer = (await api.delete(f"{PODS}/p", {"gracePeriodSeconds": 60})).json["metadata"]
    assert longer["deletionGracePeriodSeconds"] == 17
    shorter = (await api.delete(f"{PODS}/p", {"gracePeriodSeconds": 3})).json["metadata"]
    assert shorter["deletionGracePeriodSeconds"] == 3
    assert shorter["deletionTimestamp"] < marked["deletionTimestamp"]
    assert (await api.delete(f"{PODS}/p", {"gracePeriodSeconds": 0})).status == 200
    assert (await api.get(f"{PODS}/p")).status == 404


async def test_a_finished_pod_goes_at_once(api):
    await pod(api, nodeName="n")
    await api.patch(f"{PODS}/p/status", {"status": {"phase": "Succeeded"}})
    await api.delete(f"{PODS}/p")
    assert (await api.get(f"{PODS}/p")).status == 404


async def test_a_namespace_waits_for_its_finalizer(api):
    marked = (await api.delete("/api/v1/namespaces/other")).json
    assert (marked["status"]["phase"], marked["spec"]["finalizers"]) == ("Terminating", ["kubernetes"])
    refused = await api.post("/api/v1/namespaces/other/configmaps", {"metadata": {"name": "a"}})
    assert refused.status == 403
    assert refused.message == (
        'configmaps "a" is forbidden: unable to create new content in namespace other because it is being terminated'
    )
    assert refused.json["details"]["causes"][0]["reason"] == "NamespaceTerminating"
    finalized = await api.put("/api/v1/namespaces/other/finalize", {**marked, "spec": {"finalizers": []}})
    assert finalized.status == 200
    assert (await api.get("/api/v1/namespaces/other")).status == 404


async def test_some_namespaces_stay(api):
    reply = await api.delete("/api/v1/namespaces/default")
    assert (reply.status, reply.message) == (
        403,
        'namespaces "default" is forbidden: this namespace may not be deleted',
    )


async def test_deletes_collections(api):
    for name, kept in (("a", "no"), ("b", "yes"), ("c", "no")):
        await api.config_map(name, labels={"kept": kept})
    reply = await api.delete(f"{CONFIG_MAPS}?labelSelector=kept=no")
    assert [item["metadata"]["name"] for item in reply.json["items"]] == ["a", "c"]
    left = (await api.get(CONFIG_MAPS)).json["items"]
    assert [item["metadata"]["name"] for item in left] == ["b"]


async def test_only_one_of_many_deletes_wins(api):
    await api.config_map("a")
    replies = await asyncio.gather(*[api.delete(f"{CONFIG_MAPS}/a") for _ in range(8)])
    assert sorted(reply.status for reply in replies) == [200] + [404] * 7
