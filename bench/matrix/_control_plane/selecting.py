"""Lists and watches that select among many objects: by each selectable field, by labels, and in each form."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import quote

import orjson

from bench.matrix._control_plane import objects
from bench.matrix._control_plane.kinds import row_name, usual_objects
from bench.matrix._control_plane.servers import Plane, Row, Step, each, group_of, new_namespace
from bench.matrix._runner import Group, sized
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, decode_envelope
from sextant._shared.kube.kinds.kinds import Resource, catalog

WITHOUT_ROW = dict.fromkeys(
    ("Namespace/name", "PersistentVolumeClaim/name", "PersistentVolume/name", "ReplicaSet/status.replicas"),
    "the original refuses this selector",
)
NAMESPACE = "many"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
_PODS_ON_A_NODE, _PODS_OF_AN_APP = 4, 10
_CHECKED_PODS = 3000
"""Pod Security checks at most this many pods of a namespace."""
_FORMS = {
    "table": "application/json;as=Table;v=v1;g=meta.k8s.io",
    "metadata": "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
    "json": "application/json",
}
_NAMED_BY_CONTENT = {"ClusterTrustBundle": "example.com:signer:{}"}


def _pod(number: int) -> JSONObject:
    labels = {"app": f"app-{number // _PODS_OF_AN_APP}", "tier": "front"}
    return objects.pod(f"web-{number}", {"namespace": NAMESPACE, "labels": labels}, nodeName=_node_of(number))


def _node_of(number: int) -> str:
    return f"node-{number // _PODS_ON_A_NODE}"


async def _add_namespace(plane: Plane) -> None:
    await new_namespace(plane, NAMESPACE)


def _pod_count(plane: Plane) -> int:
    return min(plane.count(sized(2000)), sized(_CHECKED_PODS))


async def add_pods(plane: Plane) -> None:
    await plane.once(_add_namespace)
    await each(plane.create, map(_pod, range(_pod_count(plane))))


def _copy(usual: JSONObject, number: int) -> JSONObject:
    name = _NAMED_BY_CONTENT.get(usual["kind"], "copy-{}").format(f"{usual['apiVersion'][0]}{number}")
    copy = {key: value for key, value in usual.items() if key != "status"}
    copy["metadata"] = usual["metadata"] | {"name": name, "namespace": NAMESPACE}
    for reference in {"involvedObject", "regarding"} & copy.keys():
        copy[reference] = copy[reference] | {"namespace": NAMESPACE}
    return (
        objects.service(name, clusterIP="None") | {"metadata": copy["metadata"]} if usual["kind"] == "Service" else copy
    )


def _adding(usual: JSONObject) -> Callable[[Plane], Any]:
    async def add(plane: Plane) -> None:
        await plane.once(_add_namespace)
        await each(plane.create, (_copy(usual, number) for number in range(plane.count(sized(500)))))

    return add


async def _by_field(resource: Resource, name: str, add: Callable[[Plane], Any], plane: Plane) -> Step:
    """A kubelet's node has a few pods. No object has any other of the values, so those rows measure only the search."""
    await plane.once(add)
    root = f"/apis/{resource.api_version}" if resource.group else "/api/v1"

    async def step(number: int) -> Any:
        value = "true" if name in ("spec.hostNetwork", "spec.unschedulable") else f"node-{2 + number % 10}"
        return [(await plane.send("GET", f"{root}/{resource.plural}?fieldSelector={name}%3D{value}"))["items"]]

    return step


async def _list(query: Callable[[int], str], accept: str, plane: Plane) -> Step:
    await plane.once(add_pods)

    async def step(number: int) -> Any:
        body = (await plane.raw("GET", f"{PODS}?{query(number)}", headers=[("accept", accept)])).body
        if number > 2:  # decoding would only leave the servers idle
            return None
        listed = decode_envelope(body) if accept == MEDIA_TYPE else orjson.loads(body)
        return [[row["cells"][:4] for row in listed["rows"]] if "rows" in listed else listed["items"]]

    return step


async def _pages(plane: Plane) -> Step:
    await plane.once(add_pods)

    async def step(_number: int) -> Any:
        names: list[str] = []
        token = ""
        while not names or token:
            page = await plane.send("GET", f"{PODS}?limit=500&continue={token}")
            names += [item["metadata"]["name"] for item in page["items"]]
            token = page["metadata"].get("continue", "")
        return names

    return step


async def _watches(selector: Callable[[int], str], count: int, plane: Plane) -> Step:
    """Steps that change the first pod, which the first watch selects, and wait until all that select it are told."""
    await plane.once(add_pods)
    revision = (await plane.send("GET", f"{PODS}?limit=1"))["metadata"]["resourceVersion"]
    targets = [f"/api/v1/pods?watch=1&resourceVersion={revision}&{selector(number)}" for number in range(count)]
    opening = (plane.with_own_connections().watching(target) for target in targets)
    streams = [await plane.cleanup.enter_async_context(watch) for watch in opening]
    told = [events for events, target in zip(streams, targets, strict=True) if target == targets[0]]

    async def step(number: int) -> Any:
        await plane.merge(_pod(0), {"metadata": {"annotations": {"step": f"{plane.namespace}-{number}"}}})
        return [await anext(events) for events in told]

    return step


async def _initial_events(plane: Plane) -> Step:
    await plane.once(add_pods)

    async def step(number: int) -> Any:
        found = await plane.until(f"/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-{number % 10}", bool)
        return sorted(one["metadata"]["name"] for one in found)

    return step


async def _pod_security_dry_run(plane: Plane) -> Step:
    await plane.once(add_pods)
    patch = orjson.dumps({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
    headers = [("content-type", "application/merge-patch+json")]

    async def step(_number: int) -> Any:
        reply = await plane.raw("PATCH", f"/api/v1/namespaces/{NAMESPACE}?dryRun=All", patch, headers)
        warnings = reply.headers.get_all("warning")
        if (
            _pod_count(plane) > _CHECKED_PODS
        ):  # the original checks an arbitrary sample, and names the first pod of that
            return [re.sub(r"web-\d+", "web", warning) for warning in warnings]
        return warnings

    return step


def _labels(text: str) -> str:
    return f"labelSelector={quote(text)}"


def groups() -> list[Group]:
    watches = sized(2000) // 5
    rows: dict[str, Row] = {
        **{f"verb/list/{name}": partial(_list, lambda _: "", accept) for name, accept in _FORMS.items()},
        "verb/list/protobuf": partial(_list, lambda _: "", MEDIA_TYPE),
        "verb/list/pages": _pages,
        "verb/list/label": partial(_list, lambda n: _labels(f"app=app-{n % 5}"), _FORMS["json"]),
        "verb/list/label-set": partial(_list, lambda n: _labels(f"app in (app-{n % 5},x),tier"), _FORMS["json"]),
        "verb/list/label-absent": partial(_list, lambda _: _labels("!tier"), _FORMS["table"]),
        "verb/watch/nodes": partial(_watches, lambda n: f"fieldSelector=spec.nodeName%3Dnode-{n}", watches),
        "verb/watch/names": partial(_watches, lambda n: f"fieldSelector=metadata.name%3Dweb-{n}", watches),
        "verb/watch/labels": partial(_watches, lambda n: _labels(f"app=app-{n}"), watches),
        "verb/watch/alike": partial(_watches, lambda _: "", watches // 8),
        "verb/watch/initial-events": _initial_events,
        "admission/PodSecurity/namespace": _pod_security_dry_run,
    }
    usual = usual_objects()
    for resource in catalog().resources():
        name = row_name(resource.api_version, resource.kind)
        fields = [one for one in resource.field_selectors if resource.kind == "Pod" or not one.startswith("metadata.")]
        fields = [one for one in fields if f"{name}/{one}" not in WITHOUT_ROW]
        if fields and name in usual:
            add = add_pods if resource.kind == "Pod" else _adding(usual[name])
            rows |= {f"field/{name}/{one}": partial(_by_field, resource, one, add) for one in fields}
    return [group_of(rows, lambda _: ["--disable-admission-plugins=ServiceAccount"], shared_data="objects")]
