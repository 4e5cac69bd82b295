"""ClusterImagePolicies in an API server."""

import contextlib

import pytest

from sextant._cluster.addons.imagepolicy.definition import POLICIES, manifests
from sextant._shared.images.errors import CodedError
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.apimachinery.admission import admission_rule
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import DEPLOYMENTS, NAMESPACES, PODS
from sextant._shared.wire.egress import EgressPolicy
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow
from tests.support.registries import BY_KEY, KEY, OTHER_KEY, policy, serving

pytestmark = pytest.mark.slow


@contextlib.asynccontextmanager
async def guarded(*policies, rules=(), allowed=()):
    async with Cluster(ClusterOptions((), scheduler=False, admission_rules=rules)) as cluster:
        client = cluster.client()
        *rights, definition = manifests()
        for one in rights:
            await client.create((await Discovery(client).resource_of(one)).type, one)
        await install_definitions(client, [definition], "test")
        await client.call("POST", "/api/v1/namespaces/default/serviceaccounts", body={"metadata": {"name": "default"}})
        await allow(client, *allowed)
        for one in policies:
            await client.create(POLICIES, one)
        yield cluster


def pod(image, **more):
    metadata = {"generateName": "p", "namespace": "default", "labels": {"a": "b"}}
    return {"metadata": metadata, "spec": {"containers": [{"name": "c", "image": str(image)}], **more}}


async def test_every_way_of_naming_an_image_is_verified(served):
    good, tag = await served.push(key=KEY), f"{served.address}/app:1"
    async with guarded(policy(BY_KEY, glob=f"{served.address}/**")) as cluster:
        client = cluster.client()
        made = await client.create(PODS, pod(tag))
        assert made["spec"]["containers"][0]["image"] == f"{tag}@{good.digest}"
        await served.push(text="moved", key=OTHER_KEY)
        name, bad = made["metadata"]["name"], [{"name": "x", "image": tag}]
        deployment = {
            "metadata": {"name": "d"},
            "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": pod(tag)},
        }
        made["spec"]["containers"][0]["image"] = tag
        for attempt in (
            client.create(PODS, pod(tag)),
            client.create(PODS, pod(good, initContainers=bad)),
            client.create(PODS, pod(good, volumes=[{"name": "v", "image": {"reference": tag}}])),
            client.create(DEPLOYMENTS, deployment, "default"),
            client.update(PODS, made),
            client.patch(
                PODS, name, {"spec": {"ephemeralContainers": bad}}, "default", subresource="ephemeralcontainers"
            ),
        ):
            with pytest.raises(StatusError, match="failed policy p: no matching signatures"):
                await attempt
        with pytest.raises(StatusError, match="is an image id"):
            await client.create(PODS, pod(good.digest))
        await client.patch(POLICIES, "p", {"spec": {"authorities": [{"static": {"action": "fail"}}]}})
        with pytest.raises(StatusError, match="disallowed by static policy"):
            await client.create(PODS, pod(good))
        await client.patch(PODS, name, {"metadata": {"labels": {"still": "changeable"}}}, "default")


async def test_a_later_mutation_is_verified_too(served):
    good, bad = await served.push(key=KEY), await served.push("app:2", "two")

    @admission_rule("pods", mutating=True)
    def swap(review):
        review.object["spec"]["containers"][0]["image"] = str(bad)

    async with guarded(policy(BY_KEY), rules=[swap], allowed=[served.address]) as cluster:
        with pytest.raises(StatusError, match="no signatures found"):
            await cluster.client().create(PODS, pod(good))


async def test_outage_warning_strict_namespace_and_syntax(tmp_path):
    async with serving(tmp_path) as served:
        tag, uncovered = f"{served.address}/app:1", f"{served.address}/other"
    async with guarded(policy(BY_KEY, glob="**/app"), allowed=[served.address]) as cluster:
        client = cluster.client()
        with pytest.raises(StatusError, match="does not answer"):
            await client.create(PODS, pod(tag))
        await client.patch(POLICIES, "p", {"spec": {"mode": "warn"}})
        await client.create(PODS, pod(tag))
        await client.create(PODS, pod(uncovered))
        await client.patch(NAMESPACES, "default", {"metadata": {"labels": {"policy.sigstore.dev/include": "true"}}})
        with pytest.raises(StatusError, match="unknown field `match`"):
            await client.create(POLICIES, policy(BY_KEY, name="q", match=[]))
        with pytest.raises(StatusError, match="no matching policies"):
            await client.create(PODS, pod(uncovered))


async def test_a_wildcard_policy_asks_no_registry_on_loopback(served):
    image, denied = await served.push(key=KEY), "which the egress policy denies"
    async with guarded() as cluster:
        client = cluster.client()
        for name in (image, "localhost/built-here"):
            await client.create(PODS, pod(name))
        await client.create(POLICIES, policy(BY_KEY))
        for name in (image, f"{served.address}/app:1"):
            with pytest.raises(StatusError, match=denied):
                await client.create(PODS, pod(name))


async def test_a_registry_with_a_host_directory_needs_no_entry_in_the_egress_policy(served, tmp_path):
    async def resolve():
        async with Access(hosts_directories=[tmp_path], egress=EgressPolicy()).open(tag) as repository:
            return (await repository.resolve()).digest

    image, tag = await served.push(), parse_reference(f"{served.address}/app:1")
    (tmp_path / "_default").mkdir()
    with pytest.raises(CodedError, match="is a loopback address"):
        await resolve()
    (tmp_path / served.address).mkdir()
    assert await resolve() == image.digest
