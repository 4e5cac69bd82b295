"""Typed use of the client and informers. A checker must report exactly the lines that end in "wrong"."""

from typing import Any, ReadOnly, TypedDict, assert_type

from sextant.client import (
    DeletedFinalStateUnknown,
    EventHandler,
    InformerFactory,
    Lister,
    RestClient,
    WatchEvent,
    key_of,
    last_state,
)
from sextant.client.resources import ResourceType
from sextant.client.rest import JSON_PATCH, MERGE_PATCH
from sextant.client.types import (
    CUSTOMRESOURCEDEFINITIONS,
    DEPLOYMENTS,
    ENDPOINTSLICES,
    NETWORKPOLICIES,
    NODES,
    PODS,
    STATEFULSETS,
    ClusterObjectMeta,
    Deployment,
    DeviceAttribute,
    JSONSchemaProps,
    ObjectList,
    ObjectMeta,
    ObjectMetaInput,
    Pod,
    PodInput,
)


async def read(client: RestClient) -> None:
    pod = await client.get(PODS, "web", "default")
    assert_type(pod, Pod)
    assert_type(pod["metadata"]["name"], str)
    assert_type(pod["spec"]["containers"][0]["image"], str)
    assert_type(pod["spec"].get("nodeName"), str | None)
    assert_type(await client.get(DEPLOYMENTS, "web", subresource="scale"), dict[str, Any])
    assert_type((await client.list(PODS))["items"], list[Pod])
    async for page in client.list_pages(PODS):
        assert_type(page, ObjectList[Pod])
    async for event in await client.watch(PODS):
        assert_type(event.object, Pod)
    _ = pod["spec"]["contaners"]  # wrong
    _ = pod["metadata"]["name"] + 1  # wrong


async def write(client: RestClient, pod: Pod) -> None:
    created = await client.create(PODS, {"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a"}]}})
    assert_type(created, Pod)
    await client.create(PODS, PodInput(metadata={"generateName": "copy-"}, spec=pod["spec"]))
    pod["spec"]["containers"].append({"name": "sidecar", "image": "envoy"})
    assert_type(await client.update(PODS, pod), Pod)
    assert_type(await client.update_status(PODS, pod), Pod)
    assert_type(await client.patch(PODS, "a", {"metadata": {"labels": {"gone": None}}}), Pod)
    assert_type(await client.patch(PODS, "a", {"spec": {"affinity": None}}, content_type=MERGE_PATCH), Pod)
    assert_type(await client.patch(PODS, "a", [{"op": "remove", "path": "/a"}], content_type=JSON_PATCH), Pod)
    assert_type(await client.apply(DEPLOYMENTS, {"spec": {"replicas": 2}}, field_manager="me"), Deployment)
    await client.patch(DEPLOYMENTS, "a", {"spec": {"replicas": 2}}, subresource="scale")
    await client.delete(PODS, "a")
    await client.delete_collection(PODS)
    await client.create(PODS, {"spec": {"containers": [{"imag": "a"}]}})  # wrong
    await client.create(PODS, {"spec": {"containers": [{"command": "ls"}]}})  # wrong
    await client.create(PODS, {"spec": {"restartPolicy": "never"}})  # wrong
    await client.create(PODS, {"kind": "Deployment"})  # wrong
    await client.update(DEPLOYMENTS, pod)  # wrong
    await client.patch(DEPLOYMENTS, "a", {"spec": {"replica": 2}})  # wrong
    await client.apply(DEPLOYMENTS, {"spec": {"replicas": "2"}}, field_manager="me")  # wrong


async def odd_names(client: RestClient, schema: JSONSchemaProps, attribute: DeviceAttribute) -> None:
    await client.create(NETWORKPOLICIES, {"spec": {"ingress": [{"from": [{"ipBlock": {"except": ["::/0"]}}]}]}})
    await client.create(NETWORKPOLICIES, {"spec": {"ingress": [{"from": "::/0"}]}})  # wrong
    await client.create(CUSTOMRESOURCEDEFINITIONS, {"spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}})
    assert_type((await client.list(PODS))["metadata"].get("continue"), str | None)
    assert_type(schema.get("$ref"), str | None)
    assert_type(schema.get("x-kubernetes-int-or-string"), bool | None)
    assert_type(attribute.get("int"), int | None)


async def absent_and_null(client: RestClient, pod: Pod) -> list[ClusterObjectMeta]:
    node = await client.update(NODES, await client.get(NODES, "a"))
    assert_type(node["metadata"]["name"], str)
    assert_type(node["metadata"].get("namespace"), str | None)
    database = await client.update(STATEFULSETS, await client.get(STATEFULSETS, "a"))
    for claim in database["spec"].get("volumeClaimTemplates", []):
        assert_type(claim["metadata"].get("uid"), str | None)
    endpoints = await client.update(ENDPOINTSLICES, await client.get(ENDPOINTSLICES, "a"))
    len(endpoints.get("ports") or [])
    len(endpoints.get("ports", []))  # wrong
    return [node["metadata"], pod["metadata"]]


def on_add(pod: Pod, _is_initial: bool) -> None:
    _ = pod["status"]["phse"]  # wrong
    _ = pod["spec"]["containers"][0]["name"] + 1  # wrong


def on_delete(deleted: Pod | DeletedFinalStateUnknown[Pod]) -> None:
    assert_type(last_state(deleted), Pod)


def inform(factory: InformerFactory, names: list[str]) -> Lister[Pod]:
    pods = factory.informer(PODS)
    pods.add_handler(EventHandler(on_add, on_delete=on_delete))
    pods.add_handler(EventHandler(on_delete=lambda deleted: names.append(key_of(last_state(deleted)))))
    pods.add_handler(EventHandler(lambda pod, _: names.append(pod["metadata"]["name"])))
    pods.add_handler(EventHandler(lambda pod, _: names.append(pod["metadata"]["nmae"])))  # wrong
    pods.add_handler(EventHandler(lambda pod, _: names.append(pod["spec"]["containers"])))  # wrong
    factory.informer(DEPLOYMENTS).add_handler(EventHandler(on_add))  # wrong
    pods.store.add_index("node", lambda pod: [pod["spec"].get("nodeName", "")])
    assert_type(pods.store.by_index("node", "a"), list[Pod])
    assert_type(WatchEvent("ADDED", pods.lister.list()[0]).object, Pod)
    assert_type(DeletedFinalStateUnknown("a", pods.lister.list()[0]).object, Pod)
    assert_type(pods.lister.get("web"), Pod | None)
    return pods.lister


class SiteSpec(TypedDict):
    host: str


class Site(TypedDict):
    metadata: ObjectMeta
    spec: SiteSpec


class SiteInput(TypedDict):
    metadata: ReadOnly[ObjectMetaInput]
    spec: SiteSpec


SITES = ResourceType[Site, SiteInput]("example.com", "v1", "sites", "Site")
READ_SITES = ResourceType[Site]("example.com", "v1", "sites", "Site")
ANY_PODS: ResourceType[Pod] = PODS


async def custom(client: RestClient) -> None:
    site = await client.create(SITES, {"metadata": {"name": "a"}, "spec": {"host": "a"}})
    assert_type(await client.update(SITES, site), Site)
    assert_type(await client.update(READ_SITES, site), Site)
    await client.create(SITES, {"metadata": {"name": "a"}, "spec": {"hots": "a"}})  # wrong
