"""Discovery documents, in both forms."""

from typing import Any

import orjson
import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds.kinds import Resource, Subresource, catalog
from sextant._shared.wire.http.messages import Headers, Peer, Reply, Request, Response
from sextant._systems.kubernetes.apiserver.discovery import Discovery
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import resolve
from sextant._systems.kubernetes.apiserver.request.replies import accepted, choose
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.request.served import ServedResources
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS

V2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


async def no_body():
    return
    yield b""


def register(registry: ResourceRegistry, resource: Resource) -> None:
    nothing: Any = None
    registry.add(RegisteredResource(resource, nothing, nothing, nothing, nothing, nothing, nothing))


def custom(version: str, *, storage: bool = False) -> Resource:
    status = Subresource("status", "example.com", version, "Widget", ("get", "patch", "update"))
    return Resource(
        group="example.com",
        version=version,
        kind="Widget",
        plural="widgets",
        singular="widget",
        short_names=("wd",),
        namespaced=True,
        categories=("all",),
        verbs=("create", "get", "list"),
        subresources=(status,),
        schema="",
        storage=storage,
        field_selectors=(),
        allow_create_on_update=False,
        allow_unconditional_update=False,
        has_status=True,
        list_kind="WidgetList",
    )


@pytest.fixture
def registry() -> ResourceRegistry:
    made = ResourceRegistry()
    for resource in catalog().resources():
        if resource.persistent:
            register(made, resource)
    return made


@pytest.fixture
def discovery(registry: ResourceRegistry) -> Discovery:
    async def review(context: RequestContext) -> Reply:
        raise AssertionError(context)

    routes = Routes(resources={("authentication.k8s.io", "tokenreviews"): review})
    return Discovery(ServedResources(registry, routes), lambda: "127.0.0.1:6443")


async def ask(discovery: Discovery, path: str, **headers: str) -> Response:
    request = Request(
        "GET",
        path,
        "",
        Headers({name.replace("_", "-"): value for name, value in headers.items()}),
        Peer(""),
        no_body(),
    )
    context = RequestContext(request, resolve("GET", path, {}), {}, ANONYMOUS, "", VirtualClock())
    reply = await discovery.handle(context)
    assert isinstance(reply, Response)
    return reply


async def document(discovery: Discovery, path: str, **headers: str) -> dict[str, Any]:
    reply = await ask(discovery, path, **headers)
    assert isinstance(reply.body, bytes)
    return orjson.loads(reply.body)


async def test_core_group(discovery: Discovery):
    versions = await document(discovery, "/api")
    assert versions["kind"] == "APIVersions"
    assert versions["versions"] == ["v1"]
    assert versions["serverAddressByClientCIDRs"] == [{"clientCIDR": "0.0.0.0/0", "serverAddress": "127.0.0.1:6443"}]
    rows = {row["name"]: row for row in (await document(discovery, "/api/v1"))["resources"]}
    # The hash is the one every Kubernetes server shows for pods stored as v1.
    assert rows["pods"] == {
        "name": "pods",
        "singularName": "pod",
        "namespaced": True,
        "kind": "Pod",
        "verbs": ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
        "shortNames": ["po"],
        "categories": ["all"],
        "storageVersionHash": "xPOwRZ+Yhw8=",
    }
    assert rows["pods/status"] == {
        "name": "pods/status",
        "singularName": "",
        "namespaced": True,
        "kind": "Pod",
        "verbs": ["get", "patch", "update"],
    }
    assert rows["pods/eviction"]["group"] == "policy"
    assert rows["serviceaccounts/token"]["kind"] == "TokenRequest"
    assert rows["replicationcontrollers/scale"]["group"] == "autoscaling"


async def test_groups_in_order_with_preferred_versions(discovery: Discovery, registry: ResourceRegistry):
    for version in ("v1alpha1", "v1beta2", "v1", "v2beta1", "v1beta10"):
        register(registry, custom(version))
    groups = (await document(discovery, "/apis"))["groups"]
    names = [group["name"] for group in groups]
    assert names[0] == "apiregistration.k8s.io"
    assert names[-1] == "example.com"
    assert "authentication.k8s.io" in names
    by_name = {group["name"]: group for group in groups}
    assert by_name["autoscaling"]["preferredVersion"] == {"groupVersion": "autoscaling/v2", "version": "v2"}
    versions = [entry["version"] for entry in by_name["example.com"]["versions"]]
    assert versions == ["v1", "v2beta1", "v1beta10", "v1beta2", "v1alpha1"]
    one = await document(discovery, "/apis/example.com")
    assert (one["kind"], one["name"]) == ("APIGroup", "example.com")


async def test_a_review_is_listed_once_it_is_routed(discovery: Discovery):
    (row,) = (await document(discovery, "/apis/authentication.k8s.io/v1"))["resources"]
    assert row["name"] == "tokenreviews"
    assert row["verbs"] == ["create"]
    assert "storageVersionHash" not in row


async def test_custom_resources_come_and_go(discovery: Discovery, registry: ResourceRegistry):
    with pytest.raises(StatusError) as caught:
        await document(discovery, "/apis/example.com/v1")
    assert caught.value.code == 404
    register(registry, custom("v1"))
    register(registry, custom("v2", storage=True))
    first, second = [
        (await document(discovery, f"/apis/example.com/{version}"))["resources"] for version in ("v1", "v2")
    ]
    assert [row["name"] for row in first] == ["widgets", "widgets/status"]
    assert first[0]["storageVersionHash"] == second[0]["storageVersionHash"]
    registry.remove("example.com", "v1", "widgets")
    registry.remove("example.com", "v2", "widgets")
    with pytest.raises(StatusError):
        await document(discovery, "/apis/example.com")


async def test_aggregated_form(discovery: Discovery, registry: ResourceRegistry):
    register(registry, custom("v1"))
    beta = V2.replace("v=v2;", "v=v2beta1;")
    reply = await ask(discovery, "/apis", accept=f"{V2},{beta},application/json")
    assert dict(reply.headers)["Content-Type"] == V2
    assert isinstance(reply.body, bytes)
    body = orjson.loads(reply.body)
    assert (body["kind"], body["apiVersion"]) == ("APIGroupDiscoveryList", "apidiscovery.k8s.io/v2")
    widgets = next(item for item in body["items"] if item["metadata"]["name"] == "example.com")
    assert widgets["versions"] == [
        {
            "version": "v1",
            "resources": [
                {
                    "resource": "widgets",
                    "responseKind": {"group": "example.com", "version": "v1", "kind": "Widget"},
                    "scope": "Namespaced",
                    "singularResource": "widget",
                    "verbs": ["create", "get", "list"],
                    "shortNames": ["wd"],
                    "categories": ["all"],
                    "subresources": [
                        {
                            "subresource": "status",
                            "responseKind": {"group": "example.com", "version": "v1", "kind": "Widget"},
                            "verbs": ["get", "patch", "update"],
                        }
                    ],
                }
            ],
            "freshness": "Current",
        }
    ]
    assert dict((await ask(discovery, "/apis", accept=beta)).headers)["Content-Type"] == beta
    core = await document(discovery, "/api", accept=V2)
    assert [item["metadata"]["name"] for item in core["items"]] == [""]


async def test_etag(discovery: Discovery, registry: ResourceRegistry):
    etag = dict((await ask(discovery, "/apis", accept=V2)).headers)["ETag"]
    again = await ask(discovery, "/apis", accept=V2, if_none_match=etag)
    assert (again.status, again.body) == (304, b"")
    register(registry, custom("v1"))
    assert (await ask(discovery, "/apis", accept=V2, if_none_match=etag)).status == 200


@pytest.mark.parametrize("path", ["/api/v2", "/apis/nothing.example", "/apis/apps/v9", "/api/v1/x/y/z"])
async def test_unknown_paths(discovery: Discovery, path: str):
    with pytest.raises(StatusError) as caught:
        await ask(discovery, path)
    assert caught.value.code == 404


async def test_what_cannot_be_sent(discovery: Discovery):
    with pytest.raises(StatusError) as caught:
        await ask(discovery, "/apis", accept="application/vnd.kubernetes.protobuf")
    assert caught.value.code == 406
    assert (await ask(discovery, "/apis", accept="application/vnd.kubernetes.protobuf, */*")).status == 200


def test_accept_header():
    assert [clause.type for clause in accepted("a/b;q=0.1, c/d , e/f;q=0")] == ["c/d", "a/b"]
    assert choose("text/*;q=0.5, application/json", ["text/plain", "application/json"]) == "application/json"
    with pytest.raises(StatusError, match="only the following media types are accepted: text/plain"):
        choose("image/png", ["text/plain"])
