"""Kubewarden host capabilities: the calls with which a policy logs and reads its ``contextAwareResources``."""

import asyncio
import logging
from collections.abc import Collection
from typing import Annotated

import msgspec

from sextant._cluster.addons.admissionpolicy.kinds import Readable
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wasm.errors import WasmError

READ_SECONDS = 2.0
_GET = "kubewarden/kubernetes/get_resource"
_LISTS = ("kubewarden/kubernetes/list_resources_by_namespace", "kubewarden/kubernetes/list_resources_all")
_Segment = Annotated[str, msgspec.Meta(pattern=r"^(?!\.)[\w.:-]*\Z")]

logger = logging.getLogger("sextant.policies")


class _Read(msgspec.Struct):
    api_version: str
    kind: str
    name: _Segment = ""
    namespace: _Segment | None = None
    label_selector: str | None = None
    field_selector: str | None = None


class Capabilities:
    """Serves the host calls of one Kubewarden policy.

    Created on the event loop, and called from the threads that run the WebAssembly module.
    """

    def __init__(self, client: RestClient, readable: Collection[Readable]) -> None:
        self._client = client
        self._discovery = Discovery(client)
        self._readable = readable
        self._loop = asyncio.get_running_loop()

    def __call__(self, name: str, payload: bytes) -> bytes:
        if name == "kubewarden/tracing/log":
            logger.debug("a policy says %.1000r", payload)
            return b""
        if name not in (_GET, *_LISTS):
            raise WasmError(f"the host call {name} is not supported")
        asked = msgspec.json.decode(payload, type=_Read)
        if Readable(asked.api_version, asked.kind) not in self._readable:
            raise WasmError(f"{asked.api_version}/{asked.kind} is not in the policy's contextAwareResources")
        reading = asyncio.run_coroutine_threadsafe(self._read(asked, is_single=name == _GET), self._loop)
        try:
            return msgspec.json.encode(reading.result(READ_SECONDS))
        finally:
            reading.cancel()

    async def _read(self, asked: _Read, *, is_single: bool) -> JSONObject:
        kind = {"apiVersion": asked.api_version, "kind": asked.kind}
        resource = (await self._discovery.resource_of(kind)).type
        namespace = asked.namespace or ""
        if is_single:
            try:
                return await self._client.get(resource, asked.name, namespace)
            except StatusError as error:
                if not is_not_found(error):
                    raise
                # a module gets only text, so Kubewarden's words are how it tells absence from failure
                place = f'Some("{namespace}")' if namespace else "None"
                what = f"{asked.api_version}/{asked.kind} named '{asked.name}'"
                raise WasmError(f"Cannot find {what} inside of namespace '{place}'") from error
        found = await self._client.list(
            resource, namespace, selection=Selection(asked.label_selector or "", asked.field_selector or "")
        )
        return {**found, "items": [{**kind, **item} for item in found["items"]]}
