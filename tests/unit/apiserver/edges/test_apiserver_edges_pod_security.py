"""The warnings about a namespace's existing pods when its Pod Security level is raised."""

import pytest

from sextant._systems.kubernetes.apiserver.podsecurity import admission

PODS = "/api/v1/namespaces/default/pods"
HEADING = 'existing pods in namespace "default" violate the new PodSecurity enforce level "baseline:latest"'
HOST_PATH = [{"name": "host", "hostPath": {"path": "/data"}}]


@pytest.fixture(autouse=True)
async def _service_account(api):
    await api.post("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})


async def create(api, name, owner="", **spec):
    metadata = {"name": name}
    if owner:
        reference = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": True}
        metadata["ownerReferences"] = [reference]
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "main", "image": "web"}], **spec}}
    assert (await api.post(PODS, pod)).code == 201


async def warnings(api):
    labels = {"pod-security.kubernetes.io/enforce": "baseline"}
    reply = await api.merge("/api/v1/namespaces/default?dryRun=All", {"metadata": {"labels": labels}})
    return [header.removeprefix('299 - "').removesuffix('"').replace('\\"', '"') for header in reply.warnings]


async def test_pods_with_the_same_reasons_share_a_warning_and_the_warnings_are_sorted(api):
    await create(api, "web", volumes=HOST_PATH)
    await create(api, "web-1", hostPID=True, nodeName="one")
    await create(api, "web-2", hostIPC=True)
    await create(api, "web-3", hostPID=True, nodeName="two")
    await create(api, "web-4")
    assert await warnings(api) == [HEADING, "web-1 (and 2 other pods): host namespaces", "web: hostPath volumes"]


async def test_of_too_many_pods_one_of_each_controller_is_checked_first(api, monkeypatch):
    monkeypatch.setattr(admission, "_PODS_CHECKED", 4)
    for number in range(4):
        await create(api, f"api-{number}", owner="api", hostPID=number > 0)
    await create(api, "backup", hostPID=True)
    await create(api, "logs-0", owner="logs", volumes=HOST_PATH)
    assert await warnings(api) == [
        "new PodSecurity enforce level only checked against the first 4 of 6 existing pods",
        HEADING,
        "api-1 (and 1 other pod): host namespaces",
        "logs-0: hostPath volumes",
    ]
