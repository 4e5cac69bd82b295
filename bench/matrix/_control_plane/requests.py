"""Each verb, patch type, encoding and subresource, and the reviews and documents that are not stored."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import orjson

from bench.kubernetes.apiserver import widget, widget_definition
from bench.matrix._control_plane import objects
from bench.matrix._control_plane.kinds import usual_objects
from bench.matrix._control_plane.objects import new, pod
from bench.matrix._control_plane.servers import Plane, Row, Step, each, eventually, group_of, group_of_first_steps
from bench.matrix._runner import Group, sized
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, decode_envelope
from sextant._shared.kube.apimachinery.protobuf.encoding import encode_envelope
from sextant._systems.kubernetes.apiserver.handlers.patch import APPLY_PATCH, JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH

SUBRESOURCES_WITHOUT_ROW = dict.fromkeys(
    ("attach", "exec", "log", "portforward", "proxy"), "the server only relays a stream of a node or a pod"
)


def _deployment(image: str = "web:1") -> JSONObject:
    deployment = objects.workload("Deployment", "web")
    deployment["spec"]["template"]["spec"]["containers"][0]["image"] = image
    return deployment


PATCHES: dict[str, Callable[[str], Any]] = {
    JSON_PATCH: lambda image: [{"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": image}],
    MERGE_PATCH: lambda image: {"spec": {"template": {"metadata": {"annotations": {"image": image}}}}},
    STRATEGIC_PATCH: lambda image: {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": image}]}}}},
    APPLY_PATCH: _deployment,
}
_CODECS: dict[str, tuple[str, Callable[[JSONObject], bytes], Callable[[bytes], Any]]] = {
    "json": ("application/json", orjson.dumps, orjson.loads),
    "yaml": ("application/yaml", lambda obj: yamlio.dump(obj).encode(), yamlio.load),
    "protobuf": (MEDIA_TYPE, encode_envelope, decode_envelope),
}
_AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


def on(obj: JSONObject, request: Callable[[Plane, JSONObject, int], Awaitable[Any]]) -> Row:
    """Return a row whose steps send a request about one existing object."""

    async def row(plane: Plane) -> Step:
        await plane.given(obj)
        return partial(request, plane, obj)

    return row


async def _get(plane: Plane, obj: JSONObject, _number: int) -> Any:
    return await plane.send("GET", plane.path(obj))


async def _patch(content_type: str, plane: Plane, obj: JSONObject, number: int) -> Any:
    query = "?fieldManager=bench&force=true" if content_type == APPLY_PATCH else ""
    return await plane.send("PATCH", plane.path(obj) + query, PATCHES[content_type](f"web:{number}"), content_type)


async def _put(codec: str, plane: Plane, obj: JSONObject, number: int) -> Any:
    media_type, encode, decode = _CODECS[codec]
    headers = [("content-type", media_type), ("accept", media_type)]
    return decode(
        (await plane.raw("PUT", plane.path(obj), encode(plane.shaped(_deployment(f"web:{number}"))), headers)).body
    )


async def _renew(plane: Plane, obj: JSONObject, number: int) -> Any:
    return await plane.merge(obj, {"spec": {"renewTime": f"2020-06-01T00:00:00.{number:06}Z"}})


async def _create(query: str, plane: Plane) -> Step:
    return lambda number: plane.post(pod(f"web-{number}"), query)


async def _then(request: Callable[[Plane, JSONObject], Awaitable[Any]], plane: Plane) -> Step:
    """Steps that use up a pod, and so create one first."""

    async def step(number: int) -> Any:
        await plane.create(created := pod(f"web-{number}"))
        return await request(plane, created)

    return step


async def _delete(plane: Plane, obj: JSONObject) -> Any:
    return await plane.send("DELETE", plane.path(obj))


async def _bind(plane: Plane, obj: JSONObject) -> Any:
    binding = new("Binding", obj["metadata"]["name"], target={"kind": "Node", "name": "node-1"})
    return await plane.send("POST", f"{plane.path(obj)}/binding", binding)


async def _evict(plane: Plane, obj: JSONObject) -> Any:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": obj["metadata"]["name"]}}
    return await plane.send("POST", f"{plane.path(obj)}/eviction", eviction)


async def _debug(plane: Plane, obj: JSONObject) -> Any:
    patch = {"spec": {"ephemeralContainers": [{"name": "debug", "image": "busybox"}]}}
    return await plane.merge(obj, patch, "/ephemeralcontainers")


async def _delete_collection(plane: Plane) -> Step:
    maps = [new("ConfigMap", f"map-{number}", data={"a": "b"}) for number in range(plane.count(sized(1000) // 10))]

    async def step(_number: int) -> Any:
        await each(plane.create, maps)
        return len((await plane.send("DELETE", plane.collection(maps[0])))["items"])

    return step


async def _status(plane: Plane, obj: JSONObject, number: int) -> Any:
    patch = {"status": objects.running(1, plane.shape, is_ready=number % 2 == 0)}
    return await plane.send("PATCH", f"{plane.path(obj)}/status", patch, STRATEGIC_PATCH)


async def _scale(plane: Plane, obj: JSONObject, number: int) -> Any:
    return await plane.merge(obj, {"spec": {"replicas": number}}, "/scale")


async def _resize(plane: Plane, obj: JSONObject, number: int) -> Any:
    patch = {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": f"{101 + number % 99}m"}}}]}}
    return await plane.send("PATCH", f"{plane.path(obj)}/resize", patch, STRATEGIC_PATCH)


async def _token(plane: Plane, obj: JSONObject, _number: int) -> Any:
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"audiences": ["vault"]}}
    return (await plane.send("POST", f"{plane.path(obj)}/token", request))["spec"]


async def _approve(plane: Plane, obj: JSONObject, number: int) -> Any:
    patch = {"status": {"conditions": [{"type": "Approved", "status": "True", "message": str(number)}]}}
    return (await plane.merge(obj, patch, "/approval"))["status"]


async def _finalize(plane: Plane) -> Step:
    path = f"/api/v1/namespaces/{plane.namespace}/finalize"
    return lambda n: plane.send("PUT", path, new("Namespace", plane.namespace, spec={"finalizers": [f"a.example/{n}"]}))


async def _review(kind: str, spec: JSONObject | None, plane: Plane) -> Step:
    review: JSONObject = new(kind, "", spec=spec) | {"metadata": {}}
    if kind == "LocalSubjectAccessReview" and spec:
        review["spec"] = spec | {"resourceAttributes": spec["resourceAttributes"] | {"namespace": plane.namespace}}

    async def step(_number: int) -> Any:
        status = (await plane.send("POST", plane.collection(review), review))["status"]
        return [
            status.get("allowed"),
            status.get("authenticated", False),
            "resourceRules" in status,
            "userInfo" in status,
        ]

    return step


async def _custom_resource(plane: Plane) -> Step:
    await plane.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", widget_definition())
    await eventually(partial(plane.create, widget("first")))
    return lambda number: plane.create(widget(f"w{number}"))


async def _document(path: str, accept: str, plane: Plane) -> Step:
    """The documents describe each server, so they are not compared in full."""

    async def step(_number: int) -> Any:
        return (await plane.raw("GET", path, headers=[("accept", accept)])).body.count(b"apps") > 0

    return step


async def _openapi_of_all_groups(plane: Plane) -> Step:
    """Steps that read OpenAPI v3 of all groups, as a client without a cache does."""

    async def step(_number: int) -> Any:
        paths = (await plane.send("GET", "/openapi/v3"))["paths"]
        sizes = {name: len((await plane.raw("GET", one["serverRelativeURL"])).body) for name, one in paths.items()}
        return sizes["apis/apps/v1"] > 0

    return step


def groups() -> list[Group]:
    attributes = {"resourceAttributes": {"verb": "get", "resource": "pods"}}
    request = {name: value for name, value in usual_objects()["CertificateSigningRequest"].items() if name != "status"}
    reviews = {
        "SelfSubjectReview": None,
        "TokenReview": {"token": "unknown"},
        "SelfSubjectAccessReview": attributes,
        "SelfSubjectRulesReview": {"namespace": "default"},
        **dict.fromkeys(("SubjectAccessReview", "LocalSubjectAccessReview"), attributes | {"user": "ann"}),
    }
    rows: dict[str, Row] = {
        "verb/get": on(pod("web"), _get),
        "verb/create": partial(_create, ""),
        "verb/create/dry-run": partial(_create, "?dryRun=All"),
        "verb/create/custom-resource": _custom_resource,
        **{f"verb/update/{codec}": on(_deployment(), partial(_put, codec)) for codec in _CODECS},
        **{f"verb/patch/{one.partition('/')[2]}": on(_deployment(), partial(_patch, one)) for one in PATCHES},
        "verb/patch/unchanged-apply": on(_deployment(), lambda plane, obj, _: _patch(APPLY_PATCH, plane, obj, 1)),
        "verb/patch/lease": on(new("Lease", "one"), _renew),
        "verb/delete": partial(_then, _delete),
        "verb/deletecollection": _delete_collection,
        "subresource/status": on(pod("web"), _status),
        "subresource/scale": on(_deployment(), _scale),
        "subresource/resize": on(pod("web"), _resize),
        "subresource/binding": partial(_then, _bind),
        "subresource/eviction": partial(_then, _evict),
        "subresource/ephemeralcontainers": partial(_then, _debug),
        "subresource/token": on(new("ServiceAccount", "robot"), _token),
        "subresource/approval": on(request, _approve),
        "subresource/finalize": _finalize,
        **{f"kind/{kind}": partial(_review, kind, spec) for kind, spec in reviews.items()},
        "document/discovery": partial(_document, "/apis", _AGGREGATED),
        "document/openapi-v2": partial(_document, "/openapi/v2", "application/json"),
        "document/openapi-v3": _openapi_of_all_groups,
    }
    return [group_of(rows), group_of_first_steps({"document/openapi-v3-first": _openapi_of_all_groups})]
