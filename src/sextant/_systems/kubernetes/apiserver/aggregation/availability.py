"""Availability checks of an extension API server: its discovery data and the Available condition."""

import logging
import struct
from dataclasses import dataclass

import msgspec
import orjson

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.aggregation.backend import APIServiceProxy
from sextant._systems.kubernetes.apiserver.objects.contract import ResourceStore
from sextant._systems.kubernetes.apiserver.openapi.protobuf import encode_v2
from sextant._systems.kubernetes.apiserver.request.delegates import ListedResource
from sextant._systems.kubernetes.apiserver.webhooks.services import UnreachableServiceError

_NO_ANSWER = (
    TransportError,
    TimeoutError,
    OSError,
    ValueError,
    RecursionError,
    msgspec.DecodeError,
    StatusError,
    StoreError,
    UnreachableServiceError,
)
_log = logging.getLogger("sextant.apiserver.aggregation")


class _ResourceList(msgspec.Struct):
    resources: tuple[ListedResource, ...] | None = None


class _Swagger(msgspec.Struct):
    paths: dict[str, JSONObject] = {}
    definitions: dict[str, JSONObject] = {}
    parameters: dict[str, JSONObject] = {}


@dataclass(frozen=True, slots=True)
class Availability:
    """The result of an availability check. ``resources`` is None if the server is unavailable."""

    reason: str
    message: str
    resources: tuple[ListedResource, ...] | None = None

    def is_shown_by(self, api_service: JSONObject) -> bool:
        return self._condition().items() <= _available(api_service).items()

    async def write(self, store: ResourceStore, name: str, now: float) -> None:
        """Set the APIService's Available condition, preserving other conditions."""

        async def transform(live: JSONObject | None) -> JSONObject:
            assert live is not None
            wanted, shown = self._condition(), _available(live)
            if shown.get("status") != wanted["status"]:
                wanted["lastTransitionTime"] = meta.rfc3339(now)
            if shown:
                shown.update(wanted)
            else:
                live.setdefault("status", {}).setdefault("conditions", []).append(wanted)
            return live

        await store.update("", name, transform, subresource="status")

    def _condition(self) -> JSONObject:
        status = str(self.resources is not None)
        return {"type": "Available", "status": status, "reason": self.reason, "message": self.message}


LOCAL = Availability("Local", "Local APIServices are always available", ())


def was_available(api_service: JSONObject) -> bool:
    return _available(api_service).get("status") == "True"


def _available(api_service: JSONObject) -> JSONObject:
    conditions: list[JSONObject] = (api_service.get("status") or {}).get("conditions") or []
    return next((condition for condition in conditions if condition.get("type") == "Available"), {})


async def check(backend: APIServiceProxy) -> Availability:
    path = _root(backend)
    try:
        reply = await backend.get(path)
        if not 200 <= reply.status < 300:
            return Availability("FailedDiscoveryCheck", f"bad status from {path}: {reply.status}")
        listed = msgspec.json.decode(reply.body, type=_ResourceList)
    except UnreachableServiceError as error:
        return Availability(error.reason, str(error))
    except _NO_ANSWER as error:
        return Availability("FailedDiscoveryCheck", f"failing or missing response from {path}: {one_sentence(error)}")
    return Availability("Passed", "all checks passed", listed.resources or ())


async def openapi_v3(backend: APIServiceProxy) -> bytes:
    return await _download(backend, f"/openapi/v3{_root(backend)}")


async def openapi_v2(backend: APIServiceProxy) -> bytes:
    """Fetch the paths and definitions of an extension API server's OpenAPI v2 document, as JSON.

    Returns empty bytes if there are none, or if they would corrupt the cluster's merged document.
    """
    body = await _download(backend, "/openapi/v2")
    if not body:
        return b""
    try:
        whole = msgspec.json.decode(body, type=_Swagger)
        own = {path: item for path, item in whole.paths.items() if path.startswith(f"{_root(backend)}/")}
        for item in own.values():
            for holder in (item, *item.values()):
                if isinstance(holder, dict) and "parameters" in holder:
                    holder["parameters"] = [_inlined(parameter, whole) for parameter in holder["parameters"]]
        part = {"swagger": "2.0", "info": {"title": "", "version": ""}, "paths": own, "definitions": whole.definitions}
        encode_v2(part)
        return orjson.dumps(part)
    except (
        msgspec.DecodeError,
        ValueError,
        TypeError,
        LookupError,
        AttributeError,
        RecursionError,
        struct.error,
    ) as error:
        _log.warning("OpenAPI v2 of %s is left out: %r", _root(backend), error)
        return b""


def _inlined(parameter: JSONObject, whole: _Swagger) -> JSONObject:
    return whole.parameters[parameter["$ref"].removeprefix("#/parameters/")] if "$ref" in parameter else parameter


async def _download(backend: APIServiceProxy, path: str) -> bytes:
    try:
        reply = await backend.get(path)
    except _NO_ANSWER as error:
        _log.warning("%s of %s could not be read: %s", path, _root(backend), one_sentence(error))
        return b""
    return reply.body if reply.status == 200 else b""


def _root(backend: APIServiceProxy) -> str:
    return "/apis/{group}/{version}".format_map(backend.spec)
