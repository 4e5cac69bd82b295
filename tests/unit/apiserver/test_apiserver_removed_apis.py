"""Flow control's v1beta3, which Kubernetes serves until 1.31."""

import pytest

from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, decode_envelope
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ResourceType
from tests.unit.apiserver.test_apiserver_profiles import code_of, serving

GROUP = "flowcontrol.apiserver.k8s.io"
PATH = f"/apis/{GROUP}/v1beta3"
STABLE, BETA = (
    ResourceType(GROUP, version, "prioritylevelconfigurations", "PriorityLevelConfiguration", namespaced=False)
    for version in ("v1", "v1beta3")
)


def level(name, count):
    limited = {"nominalConcurrencyShares": count, "limitResponse": {"type": "Reject"}}
    return {"metadata": {"name": name}, "spec": {"type": "Limited", "limited": limited}}


def shares(obj):
    return obj["spec"]["limited"]["nominalConcurrencyShares"]


@pytest.fixture
async def client(tmp_path):
    async with serving(tmp_path, "--emulated-version=1.31") as client:
        yield client


async def test_it_is_published_and_served_with_a_warning(client):
    group = await client.call("GET", f"/apis/{GROUP}")
    assert [entry["version"] for entry in group["versions"]] == ["v1", "v1beta3"]
    definitions = (await client.call("GET", f"/openapi/v3{PATH}"))["components"]["schemas"].values()
    kinds = [kind for entry in definitions for kind in entry.get("x-kubernetes-group-version-kind", ())]
    assert {"group": GROUP, "version": "v1beta3", "kind": "FlowSchema"} in kinds
    schema = {"metadata": {"name": "a"}, "spec": {"priorityLevelConfiguration": {"name": "a"}}}
    await client.call("POST", f"{PATH}/flowschemas", body=schema)
    reply = await client.transport.request("GET", f"{PATH}/flowschemas/a/status", headers=[("accept", MEDIA_TYPE)])
    assert f"deprecated in v1.29+, unavailable in v1.32+; use {GROUP}/v1 FlowSchema" in reply.headers.get("warning")
    found = decode_envelope(reply.body)
    assert (found["apiVersion"], found["spec"]["matchingPrecedence"]) == (f"{GROUP}/v1beta3", 1000)


async def test_zero_shares_mean_the_default_but_those_of_v1_survive(client):
    assert shares(await client.create(BETA, level("a", 0))) == 30
    stored = await client.create(STABLE, level("b", 0))
    beta = await client.get(BETA, "b")
    assert beta["metadata"]["annotations"] == {"flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares": ""}
    assert shares(await client.update(BETA, beta)) == 0
    assert await client.get(STABLE, "b") == stored


async def test_managers_conflict_across_versions(client):
    await client.apply(BETA, level("a", 1), field_manager="old")
    with pytest.raises(StatusError, match='conflict with "old"'):
        await client.apply(STABLE, level("a", 2), field_manager="new", force=False)
    assert shares(await client.apply(STABLE, level("a", 2), field_manager="old", force=False)) == 2


@pytest.mark.parametrize(
    "flags", ["--emulated-version=1.32", "--emulated-version=1.31 --runtime-config=api/beta=false"]
)
async def test_it_is_gone_later_or_when_turned_off(tmp_path, flags):
    async with serving(tmp_path, *flags.split()) as client:
        assert await code_of(client, PATH) == await code_of(client, f"{PATH}/flowschemas") == 404
