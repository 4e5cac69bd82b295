"""An older API on a store that a newer one has written."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODS
from sextant._systems.kubernetes.apiserver.handlers.patch import JSON_PATCH, STRATEGIC_PATCH
from tests.support.version_cases import pod, workload
from tests.unit.apiserver.test_apiserver_profiles import serving

pytestmark = pytest.mark.slow

LABELLED = {"metadata": {"labels": {"a": "b"}}}


def deployment(name, **fields):
    return {"metadata": {"name": name, "namespace": "default"}, "spec": workload(pod(**fields))}


def override(obj):
    return obj["spec"]["template"]["spec"].get("hostnameOverride")


@pytest.fixture
async def client(tmp_path):
    async with serving(tmp_path) as newer:
        await newer.apply(DEPLOYMENTS, deployment("a", hostnameOverride="host"), field_manager="owner")
        await newer.create(DEPLOYMENTS, deployment("plain"), "default")
        await newer.create(PODS, {"metadata": {"name": "a"}, "spec": pod(hostnameOverride="host")}, "default")
    async with serving(tmp_path, "--emulated-version=1.31") as older:
        yield older


async def test_every_write_keeps_a_newer_field(client):
    label = [{"op": "add", "path": "/metadata/labels/c", "value": "d"}]
    ready = {"status": {"replicas": 1}}
    writes = [
        lambda live: client.update(DEPLOYMENTS, live),
        lambda _: client.patch(DEPLOYMENTS, "a", LABELLED, "default"),
        lambda _: client.patch(DEPLOYMENTS, "a", LABELLED, "default", content_type=STRATEGIC_PATCH),
        lambda _: client.patch(DEPLOYMENTS, "a", label, "default", content_type=JSON_PATCH),
        lambda _: client.apply(DEPLOYMENTS, deployment("a"), field_manager="other"),
        lambda _: client.apply(DEPLOYMENTS, deployment("a", hostnameOverride="host"), field_manager="owner"),
        lambda _: client.patch(DEPLOYMENTS, "a", ready, "default", subresource="status"),
        lambda _: client.patch(DEPLOYMENTS, "a", {"spec": {"replicas": 3}}, "default", subresource="scale"),
    ]
    live = await client.get(DEPLOYMENTS, "a", "default")
    for write in writes:
        await write(live)
        live = await client.get(DEPLOYMENTS, "a", "default")
        assert override(live) == "host"
    assert live["metadata"]["generation"] == 2  # only scaling changed the spec
    assert (await client.patch(PODS, "a", LABELLED, "default"))["spec"]["hostnameOverride"] == "host"


async def test_a_newer_field_can_be_changed_and_removed_but_not_added(client):
    async def applied(name, **fields):
        return override(await client.apply(DEPLOYMENTS, deployment(name, **fields), field_manager="owner"))

    assert await applied("a", hostnameOverride="other") == "other"
    assert await applied("a") is None
    for name in ("a", "plain"):
        assert override(await client.update(DEPLOYMENTS, deployment(name, hostnameOverride="host"))) is None


async def test_an_object_with_a_relaxed_value_may_get_more_of_that_kind(tmp_path):
    def having(name, variables, searches):
        container = {"name": "c", "image": "i", "env": [{"name": variable} for variable in variables]}
        return deployment(name, containers=[container], dnsConfig={"searches": searches})

    async with serving(tmp_path) as newer:
        await newer.create(DEPLOYMENTS, having("env", ["a:b"], []))
        await newer.create(DEPLOYMENTS, having("dns", [], ["_a.example"]))
    async with serving(tmp_path, "--emulated-version=1.31") as older:
        await older.update(DEPLOYMENTS, having("env", ["a:b", "c:d"], []))
        await older.update(DEPLOYMENTS, having("dns", [], ["_b.example", "."]))
        for refused, value in (
            (having("env", ["e:f"], []), "e:f"),  # one of the stored names must stay
            (having("env", ["a:b", "e=f"], []), "e=f"),
            (having("env", ["a:b"], ["_a.example"]), "_a.example"),
            (having("dns", ["a:b"], ["."]), "a:b"),
        ):
            with pytest.raises(StatusError, match=f'Invalid value: "{value}"'):
                await older.update(DEPLOYMENTS, refused)
