"""The REST client: every API verb on any resource, over any transport.

Objects are plain dicts. An error response raises ``apimachinery.status.StatusError`` with the server's Status. Upstream
counterpart: client-go ``rest`` and ``dynamic``.
"""

import re
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple, Self, overload
from urllib.parse import quote, urlencode

import orjson

from sextant._shared.foundation.clock import Clock, SystemClock, real_time
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.client import resending, tracing
from sextant._shared.kube.client.generics import (
    InputT_contra,
    ObjectList,
    ObjectT,
    ObjectT_co,
    SameInputT_contra,
    Writable,
)
from sextant._shared.kube.client.instruments import REQUEST_SECONDS, REQUESTS, host_label
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.watch import Watch, WatchEvent
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, Transport, TransportError, WebSocket

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import status
    from sextant._shared.kube.client import nulls, response_status
else:
    response_status = DeferredModule("sextant._shared.kube.client.response_status")
    status = DeferredModule("sextant._shared.kube.apimachinery.status")
    nulls = DeferredModule("sextant._shared.kube.client.nulls")

Documents = list[JSONObject]
Pairs = list[tuple[str, str]]
Query = Iterable[tuple[str, str]]

JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
APPLY_PATCH = "application/apply-patch+yaml"

JSON = "application/json"
_LIST_METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"
_WATCH_METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json"

MAX_RETRIES = 10


@dataclass(frozen=True, slots=True)
class Selection:
    """List and watch options: selectors, resourceVersion and metadata-only responses.

    ``metadata_only`` requests objects without spec and status; a server that does not support it sends full objects.
    """

    labels: str = ""
    fields: str = ""
    metadata_only: bool = False
    resource_version: str = ""
    resource_version_match: str = ""

    def query(self) -> list[tuple[str, str]]:
        return _given(
            labelSelector=self.labels,
            fieldSelector=self.fields,
            resourceVersion=self.resource_version,
            resourceVersionMatch=self.resource_version_match,
        )


EVERYTHING = Selection()


@dataclass(frozen=True, slots=True)
class WriteOptions:
    """Options shared by create, update and patch."""

    field_manager: str = ""
    field_validation: str = ""
    dry_run: bool = False

    def query(self) -> list[tuple[str, str]]:
        return _given(
            fieldManager=self.field_manager,
            fieldValidation=self.field_validation,
            dryRun="All" if self.dry_run else "",
        )


PLAIN = WriteOptions()


@dataclass(frozen=True, slots=True)
class DeleteOptions:
    """Options of a delete. ``uid`` and ``resource_version`` are preconditions."""

    propagation: str = ""
    grace_seconds: int | None = None
    uid: str = ""
    resource_version: str = ""
    dry_run: bool = False

    def body(self) -> JSONObject:
        document: JSONObject = {"kind": "DeleteOptions", "apiVersion": "v1"}
        if self.propagation:
            document["propagationPolicy"] = self.propagation
        if self.grace_seconds is not None:
            document["gracePeriodSeconds"] = self.grace_seconds
        if preconditions := dict(_given(uid=self.uid, resourceVersion=self.resource_version)):
            document["preconditions"] = preconditions
        if self.dry_run:
            document["dryRun"] = ["All"]
        return document


DEFAULT_DELETE = DeleteOptions()


class LocalList(NamedTuple):
    """All objects of a resource, which the process has decoded already. It saves a reflector its first list.

    With ``changes``, it saves the watch too. Only each object's top level and its metadata may be modified.
    """

    objects: list[JSONObject]
    resource_version: str
    changes: AsyncIterator[WatchEvent] | None = None


InitialList = Callable[[ResourceType], LocalList | None]


@dataclass(slots=True)
class RestClient:
    """A client for one API server, acting as one user.

    ``token_source`` is called before each request, so rotated tokens are picked up. A 429 or 5xx with
    ``Retry-After`` is retried after that delay, and a GET whose connection broke after a second.
    """

    transport: Transport
    user_agent: str = "sextant"
    token_source: Callable[[], str] | None = None
    clock: Clock = field(default_factory=SystemClock)
    headers: tuple[tuple[str, str], ...] = ()
    # Longer than the server's own limit for a request: only a dead connection takes more.
    timeout_seconds: float | None = 75.0
    before_write: Callable[[], None] | None = None
    """Called just before each request other than a GET is sent. It refuses the request by raising."""
    initial_list: InitialList | None = None
    is_closed: bool = field(default=False, init=False, compare=False)
    server: str = field(default="", kw_only=True)
    """The URL that the transport reaches. Redirects are followed within it."""
    namespace: str = field(default="default", kw_only=True)
    """The namespace of the kubeconfig's context or of the pod. A call uses it only if it is passed."""
    needs_short_watches: bool = field(default=False, kw_only=True)
    """Whether a connection can die unnoticed, as one without PINGs can. Informers then renew their watches often."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @overload
    async def get(
        self,
        resource: ResourceType[ObjectT, Any],
        name: str,
        namespace: str = "",
        *,
        resource_version: str = "",
    ) -> ObjectT: ...

    @overload
    async def get(
        self,
        resource: ResourceType[Any, Any],
        name: str,
        namespace: str = "",
        *,
        subresource: str,
        resource_version: str = "",
    ) -> JSONObject: ...

    @overload
    async def get(
        self,
        resource: ResourceType,
        name: str,
        namespace: str = "",
        *,
        subresource: str = "",
        resource_version: str = "",
    ) -> JSONObject: ...

    async def get(
        self,
        resource: ResourceType[Any, Any],
        name: str,
        namespace: str = "",
        *,
        subresource: str = "",
        resource_version: str = "",
    ) -> Any:
        query = _given(resourceVersion=resource_version)
        return await self.call("GET", resource.path(namespace, name, subresource), query)

    @overload
    async def list(
        self,
        resource: ResourceType,
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        limit: int = 0,
        continue_token: str = "",
    ) -> JSONObject: ...

    @overload
    async def list(
        self,
        resource: ResourceType[ObjectT, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        limit: int = 0,
        continue_token: str = "",
    ) -> ObjectList[ObjectT]: ...

    async def list(
        self,
        resource: ResourceType[Any, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        limit: int = 0,
        continue_token: str = "",
    ) -> Any:
        """Return one page of objects as a List, or all objects if ``limit`` is not given."""
        query = selection.query() + _given(limit=str(limit or ""), **{"continue": continue_token})
        accept = _LIST_METADATA if selection.metadata_only else JSON
        return await self.call("GET", resource.path(namespace), query, accept=accept)

    @overload
    def list_pages(
        self, resource: ResourceType, namespace: str = "", *, selection: Selection = EVERYTHING, limit: int = 500
    ) -> AsyncIterator[JSONObject]: ...

    @overload
    def list_pages(
        self,
        resource: ResourceType[ObjectT, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        limit: int = 500,
    ) -> AsyncIterator[ObjectList[ObjectT]]: ...

    async def list_pages(
        self,
        resource: ResourceType[Any, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        limit: int = 500,
    ) -> AsyncIterator[Any]:
        """Yield every page of a paginated list. All pages come from one consistent snapshot."""
        token = ""
        while True:
            page = await self.list(resource, namespace, selection=selection, limit=limit, continue_token=token)
            yield page
            token = page["metadata"].get("continue", "")
            if not token:
                return
            # A continue token carries the version; the server refuses both at once.
            selection = replace(selection, resource_version="", resource_version_match="")

    @overload
    async def create(  # type: ignore[overload-overlap]
        self,
        resource: Writable[ObjectT_co, InputT_contra, SameInputT_contra],
        obj: InputT_contra | SameInputT_contra,
        namespace: str = "",
        *,
        options: WriteOptions = PLAIN,
    ) -> ObjectT_co: ...

    @overload
    async def create(
        self, resource: ResourceType, obj: JSONObject, namespace: str = "", *, options: WriteOptions = PLAIN
    ) -> JSONObject: ...

    async def create(self, resource: Any, obj: Any, namespace: str = "", *, options: WriteOptions = PLAIN) -> Any:
        namespace = namespace or obj.get("metadata", {}).get("namespace", "")
        return await self.call("POST", resource.path(namespace), options.query(), _typed(resource, obj))

    @overload
    async def update(  # type: ignore[overload-overlap]
        self,
        resource: Writable[ObjectT_co, InputT_contra, SameInputT_contra],
        obj: InputT_contra | SameInputT_contra,
        *,
        options: WriteOptions = PLAIN,
    ) -> ObjectT_co: ...

    @overload
    async def update(
        self,
        resource: ResourceType[Any, Any],
        obj: JSONMapping,
        *,
        subresource: str,
        options: WriteOptions = PLAIN,
    ) -> JSONObject: ...

    @overload
    async def update(
        self, resource: ResourceType, obj: JSONObject, *, subresource: str = "", options: WriteOptions = PLAIN
    ) -> JSONObject: ...

    async def update(self, resource: Any, obj: Any, *, subresource: str = "", options: WriteOptions = PLAIN) -> Any:
        """Replace the object; its resourceVersion, if given, must be the current one."""
        path = resource.path(_namespace(obj), obj["metadata"]["name"], subresource)
        return await self.call("PUT", path, options.query(), _typed(resource, obj))

    @overload
    async def update_status(  # type: ignore[overload-overlap]
        self,
        resource: Writable[ObjectT_co, InputT_contra, SameInputT_contra],
        obj: InputT_contra | SameInputT_contra,
    ) -> ObjectT_co: ...

    @overload
    async def update_status(self, resource: ResourceType, obj: JSONObject) -> JSONObject: ...

    async def update_status(self, resource: Any, obj: Any) -> Any:
        return await self.update(resource, obj, subresource="status")

    @overload
    async def patch(  # type: ignore[overload-overlap]
        self,
        resource: Writable[ObjectT_co, InputT_contra, SameInputT_contra],
        name: str,
        patch: InputT_contra | SameInputT_contra,
        namespace: str = "",
        *,
        options: WriteOptions = PLAIN,
    ) -> ObjectT_co: ...

    @overload
    async def patch(
        self,
        resource: ResourceType[ObjectT, Any],
        name: str,
        patch: JSONMapping | Documents,
        namespace: str = "",
        *,
        content_type: str,
        options: WriteOptions = PLAIN,
    ) -> ObjectT: ...

    @overload
    async def patch(
        self,
        resource: ResourceType[Any, Any],
        name: str,
        patch: JSONMapping | Documents,
        namespace: str = "",
        *,
        content_type: str = MERGE_PATCH,
        subresource: str,
        options: WriteOptions = PLAIN,
    ) -> JSONObject: ...

    @overload
    async def patch(
        self,
        resource: ResourceType,
        name: str,
        patch: JSONObject | Documents,
        namespace: str = "",
        *,
        content_type: str = MERGE_PATCH,
        subresource: str = "",
        options: WriteOptions = PLAIN,
    ) -> JSONObject: ...

    async def patch(
        self,
        resource: Any,
        name: str,
        patch: Any,
        namespace: str = "",
        *,
        content_type: str = MERGE_PATCH,
        subresource: str = "",
        options: WriteOptions = PLAIN,
    ) -> Any:
        path = resource.path(namespace, name, subresource)
        return await self.call("PATCH", path, options.query(), patch, content_type=content_type)

    @overload
    async def apply(  # type: ignore[overload-overlap]
        self,
        resource: Writable[ObjectT_co, InputT_contra, SameInputT_contra],
        obj: InputT_contra | SameInputT_contra,
        *,
        field_manager: str,
        force: bool = False,
        dry_run: bool = False,
    ) -> ObjectT_co: ...

    @overload
    async def apply(
        self,
        resource: ResourceType[Any, Any],
        obj: JSONMapping,
        *,
        field_manager: str,
        force: bool = False,
        subresource: str,
        dry_run: bool = False,
    ) -> JSONObject: ...

    @overload
    async def apply(
        self,
        resource: ResourceType,
        obj: JSONObject,
        *,
        field_manager: str,
        force: bool = False,
        subresource: str = "",
        dry_run: bool = False,
    ) -> JSONObject: ...

    async def apply(
        self,
        resource: Any,
        obj: Any,
        *,
        field_manager: str,
        force: bool = False,
        subresource: str = "",
        dry_run: bool = False,
    ) -> Any:
        """Server-side apply: make ``field_manager`` own exactly the fields of ``obj``.

        A None in a custom resource's field that is not nullable counts as absent, as it does in a create.
        """
        path = resource.path(_namespace(obj), obj["metadata"]["name"], subresource)
        query = WriteOptions(field_manager=field_manager, dry_run=dry_run).query() + _given(force="true" * force)
        document = _typed(resource, obj)
        try:
            return await self.call("PATCH", path, query, document, content_type=APPLY_PATCH)
        except status.StatusError as error:
            accepted = nulls.without_refused_nulls(document, error)
            if accepted == document:
                raise
        return await self.call("PATCH", path, query, accepted, content_type=APPLY_PATCH)

    async def delete(
        self,
        resource: ResourceType[Any, Any],
        name: str,
        namespace: str = "",
        *,
        options: DeleteOptions = DEFAULT_DELETE,
    ) -> JSONObject:
        """Delete an object. Returns a Status if it is gone, or the object if finalizers delay the deletion."""
        return await self.call("DELETE", resource.path(namespace, name), (), options.body())

    async def delete_collection(
        self,
        resource: ResourceType[Any, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        options: DeleteOptions = DEFAULT_DELETE,
    ) -> JSONObject:
        """Delete the selected objects; return a list of them, or of their metadata with ``metadata_only``."""
        accept = _LIST_METADATA if selection.metadata_only else JSON
        return await self.call("DELETE", resource.path(namespace), selection.query(), options.body(), accept=accept)

    @overload
    async def watch(
        self,
        resource: ResourceType,
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        bookmarks: bool = True,
        send_initial_events: bool = False,
        timeout_seconds: int | None = None,
    ) -> Watch: ...

    @overload
    async def watch(
        self,
        resource: ResourceType[ObjectT, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        bookmarks: bool = True,
        send_initial_events: bool = False,
        timeout_seconds: int | None = None,
    ) -> Watch[ObjectT]: ...

    async def watch(
        self,
        resource: ResourceType[Any, Any],
        namespace: str = "",
        *,
        selection: Selection = EVERYTHING,
        bookmarks: bool = True,
        send_initial_events: bool = False,
        timeout_seconds: int | None = None,
    ) -> Watch[Any]:
        """Open a watch; it returns when the server has accepted it."""
        query = selection.query() + _given(
            watch="true",
            allowWatchBookmarks="true" * bookmarks,
            sendInitialEvents="true" * send_initial_events,
            timeoutSeconds="" if timeout_seconds is None else str(timeout_seconds),
        )
        accept = _WATCH_METADATA if selection.metadata_only else JSON
        return Watch(await self.stream("GET", resource.path(namespace), query, accept=accept), real_time(self.clock))

    async def post_subresource(
        self, resource: ResourceType[Any, Any], name: str, subresource: str, body: JSONMapping, namespace: str = ""
    ) -> JSONObject:
        """POST ``body`` to a subresource such as ``binding``, ``eviction`` or ``token``; return the response."""
        return await self.call("POST", resource.path(namespace, name, subresource), (), dict(body))

    async def call(
        self,
        method: str,
        path: str,
        query: Query = (),
        body: JSONObject | Documents | None = None,
        *,
        content_type: str = JSON,
        accept: str = JSON,
    ) -> JSONObject:
        """Send a JSON request to any path and return the JSON response."""
        response = await self.request(
            method, path, query, b"" if body is None else orjson.dumps(body), content_type=content_type, accept=accept
        )
        document: JSONObject = orjson.loads(response.body) if response.body else {}
        return document

    async def request(
        self,
        method: str,
        path: str,
        query: Query = (),
        body: bytes = b"",
        *,
        content_type: str = JSON,
        accept: str = JSON,
        timeout_seconds: float | None = None,
    ) -> ClientResponse:
        """Send a request with a raw body and return the raw response.

        Raises:
            StatusError: the server returned an error.
            TransportError: no complete response was received.

        """
        headers = self._headers(accept, content_type if body else "")
        if not self.server:
            # In the server's own process a read or a refusal never waits: a loop of them would shut everybody else out.
            await self.clock.sleep(0)
        seconds = timeout_seconds or self.timeout_seconds
        target = _target(path, query)
        started = self.clock.monotonic()
        retries = 0
        while True:
            if self.before_write is not None and method != "GET":
                self.before_write()
            send = self._send_in_span if tracing.is_in_span() else self._send
            try:
                response = await send(method, target, headers, body, seconds)
            except TransportError as error:
                is_late = seconds and self.clock.monotonic() + resending.BROKEN_CONNECTION_SECONDS >= started + seconds
                if is_late or retries == MAX_RETRIES or not resending.is_broken_read(method, error):
                    raise
                await self.clock.sleep(resending.BROKEN_CONNECTION_SECONDS)
            else:
                if resending.is_success(response.status, target):
                    return response
                target = await self._next_target(method, target, response, retries)
            retries += 1

    async def _send(
        self, method: str, target: str, headers: Pairs, body: bytes, seconds: float | None
    ) -> ClientResponse:
        host = host_label(self.server)
        began = self.clock.monotonic()
        try:
            response = await self.transport.request(method, target, headers=headers, body=body, timeout_seconds=seconds)
        except (TransportError, TimeoutError) as error:
            REQUESTS.inc("<error>", host, method)
            if isinstance(error, TimeoutError) and seconds and not error.args:
                error.args = (f"{method} {self._url(target)}: no answer within {seconds:g} s",)
            raise
        REQUESTS.inc(str(response.status), host, method)
        REQUEST_SECONDS.observe(self.clock.monotonic() - began, host, method)
        return response

    async def _send_in_span(
        self, method: str, target: str, headers: Pairs, body: bytes, seconds: float | None
    ) -> ClientResponse:
        with tracing.request_span(method, self._url(target)) as span:
            response = await self._send(method, target, [*headers, *span.headers.items()], body, seconds)
            span.record_status(response.status)
        return response

    async def stream(self, method: str, path: str, query: Query = (), *, accept: str = JSON) -> ClientStream:
        """Send a request to any path and return the response as a stream, as for watches and logs.

        Raises:
            StatusError: the server returned an error.

        """
        headers = self._headers(accept, "")
        target = _target(path, query)
        retries = 0
        while True:
            stream = await self.transport.stream(method, target, headers=headers, timeout_seconds=self.timeout_seconds)
            if resending.is_success(stream.status, target):
                return stream
            try:
                body = b"".join([piece async for piece in _pieces(stream)])
            finally:
                await stream.close()
            target = await self._next_target(
                method, target, ClientResponse(stream.status, stream.headers, body), retries
            )
            retries += 1

    async def _next_target(self, method: str, target: str, response: ClientResponse, retries: int) -> str:
        """Return where to repeat an unsuccessful request, once that is due, or raise its error."""
        if response.status >= 400:
            delay = resending.retry_delay(response, target)
            if delay is None or retries == MAX_RETRIES:
                raise response_status.error_from_response(response.status, response.headers, response.body)
            await self.clock.sleep(delay)
            return target
        reason = f"the request was repeated {retries} times"
        if retries < MAX_RETRIES:
            try:
                return resending.redirect_target(self.server, method, target, response)
            except ValueError as error:
                reason = str(error)
        message = f"the server's redirect ({response.status}) is not followed: {reason}"
        raise response_status.error_from_response(response.status, response.headers, message.encode())

    async def websocket(self, path: str, query: Query = (), *, subprotocols: Iterable[str] = ()) -> WebSocket:
        """Open an upgraded connection: ``exec``, ``attach`` and ``portforward``."""
        return await self.transport.websocket(
            _target(path, query), subprotocols=subprotocols, headers=self._headers("", "")
        )

    async def close(self) -> None:
        self.is_closed = True
        await self.transport.close()

    def _url(self, target: str) -> str:
        """Return a request's URL for messages and spans, without any password that the server's URL has."""
        return re.sub(r"//[^/]*@", "//", self.server.rstrip("/")) + target

    def _headers(self, accept: str, content_type: str) -> Pairs:
        token = self.token_source() if self.token_source else ""
        headers = [
            ("user-agent", self.user_agent),
            ("accept", accept),
            ("content-type", content_type),
            ("authorization", f"Bearer {token}" if token else ""),
            *self.headers,
        ]
        return [header for header in headers if header[1]]


def _given(**parameters: str) -> list[tuple[str, str]]:
    return [(name, value) for name, value in parameters.items() if value]


def _target(path: str, query: Query) -> str:
    pairs = list(query)
    return f"{path}?{urlencode(pairs, quote_via=quote)}" if pairs else path


def _namespace(obj: JSONObject) -> str:
    namespace: str = obj["metadata"].get("namespace", "")
    return namespace


def _typed(resource: ResourceType, obj: JSONObject) -> JSONObject:
    """Add apiVersion and kind, which list items lack but the server requires."""
    if "kind" in obj and "apiVersion" in obj:
        return obj
    return {"apiVersion": resource.api_version, "kind": resource.kind, **obj}


async def _pieces(stream: ClientStream) -> AsyncIterator[bytes]:
    while piece := await stream.read():
        yield piece
