"""The handler chain: parse the request, authenticate, authorize, dispatch and finish the response.

Every failure becomes a Status; no exception reaches the transport.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from functools import partial

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.names import new_uid
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import BodyReadError, Reply, Request, Response
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.request import classes
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer, attributes_of, refusal
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import status_reply
from sextant._systems.kubernetes.apiserver.request.path import resolve
from sextant._systems.kubernetes.apiserver.request.stats import RequestStats
from sextant._systems.kubernetes.apiserver.request.streaming import compress_in_slices
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, NOBODY, Authenticator, UserInfo
from sextant._systems.kubernetes.apiserver.request.watch_socket import upgrade_watch

REQUEST_TIMEOUT_SECONDS = 60.0
LONG_SUBRESOURCES = classes.LONG_SUBRESOURCES
# Paths that answer whoever asks: probes have no credentials.
ALWAYS_ALLOWED = frozenset({"/livez", "/readyz", "/healthz"})

_CLIENT_CLOSED = 499
_GATEWAY_TIMEOUT = 504
_WITH_BODIES = frozenset({"POST", "PUT", "PATCH", "DELETE"})
_HEARING_BYTES, _HEARING_SECONDS = 3 * 1024 * 1024, 1.0

logger = logging.getLogger("sextant.apiserver.request.chain")


class HandlerChain:
    """The API server's top-level HTTP handler. Middlewares run between authentication and authorization."""

    def __init__(
        self,
        dispatch: ApiHandler,
        *,
        authenticators: list[Authenticator],
        authorizer: Authorizer,
        clock: Clock,
        allow_anonymous: bool = True,
        request_timeout_seconds: float = REQUEST_TIMEOUT_SECONDS,
    ) -> None:
        self.authenticators = authenticators
        self.authorizer = authorizer
        self.stats = RequestStats()
        self.auditor: Callable[[RequestContext], None] | None = None
        self._dispatch = dispatch
        self._clock = clock
        self._allow_anonymous = allow_anonymous
        self._request_timeout_seconds = request_timeout_seconds
        self._inner: ApiHandler = self._authorized

    def wrap(self, middlewares: list[Callable[[ApiHandler], ApiHandler]]) -> None:
        """Put middlewares around authorization, the first one outermost."""
        handler: ApiHandler = self._authorized
        for middleware in reversed(middlewares):
            handler = middleware(handler)
        self._inner = handler

    async def __call__(self, request: Request) -> Reply:
        began = self._clock.monotonic()
        ctx = self._context(request)
        try:
            reply = await self._reply(ctx, began)
            for callback in ctx.before_reply:
                await callback(reply)
        except asyncio.CancelledError:  # the client has left; its write may have happened, and belongs in the audit log
            if ctx.transfer is not None:
                ctx.transfer.end()
            self._dress(ctx, Response(_CLIENT_CLOSED))
            raise
        self._dress(ctx, reply)
        code = reply.status if isinstance(reply, Response) else 200
        ctx.finish_with(partial(self._count, ctx, code, began))
        return reply

    async def _reply(self, ctx: RequestContext, began: float) -> Reply:
        request = ctx.request
        try:
            return await self._limited(ctx, began)
        except StatusError as exc:
            await _hear_out(request)
            return await ctx.slicer.run(status_reply, ctx, exc)
        except StoreError as exc:
            logger.warning("the store refused method=%s path=%s error=%s", request.method, request.path, exc)
            return status_reply(ctx, status.internal(str(exc)))
        except Exception:
            logger.exception("request failed method=%s path=%s audit=%s", request.method, request.path, ctx.audit_id)
            return status_reply(ctx, status.internal("the server could not complete the request"))

    def _count(self, ctx: RequestContext, code: int, began: float) -> None:
        if ctx.transfer is not None and ctx.transfer.has_expired:
            code, ctx.is_terminated = _GATEWAY_TIMEOUT, True
        self.stats.count(ctx.info, code, self._clock.monotonic() - began, is_terminated=ctx.is_terminated)

    def _context(self, request: Request) -> RequestContext:
        query = request.query() if request.raw_query else {}
        audit_id = request.headers.get("audit-id") or new_uid()
        info = resolve(request.method, request.path, query)
        return RequestContext(request, info, query, ANONYMOUS, audit_id, self._clock)

    async def _limited(self, ctx: RequestContext, began: float) -> Reply:
        if ctx.info.verb == "watch":
            return upgrade_watch(ctx.request, await self._authenticated(ctx))
        if classes.is_long_running(ctx.info):
            return await self._authenticated(ctx)
        kind = classes.request_kind(ctx.info)
        self.stats.in_flight.add(1, kind)
        is_sent_later = False
        try:
            seconds = self._timeout_seconds(ctx)
            async with timeout(self._clock, seconds):
                reply = await self._authenticated(ctx)
            if ctx.transfer is not None and _has_streamed_body(ctx.request, reply):
                ctx.transfer.expire_in(self._clock, began + seconds - self._clock.monotonic())
                is_sent_later = True
        except TimeoutError as exc:
            ctx.is_terminated = True
            raise status.timeout("request did not complete within the allotted timeout") from exc
        finally:
            ctx.finish_with(partial(self.stats.in_flight.add, -1, kind))
            if ctx.transfer is not None and not is_sent_later:
                ctx.transfer.end()
                ctx.transfer = None
        return reply

    def _timeout_seconds(self, ctx: RequestContext) -> float:
        """Return the server's timeout, or the client's ``?timeout=`` if that is positive and shorter."""
        try:
            wanted = parse_seconds(text) if (text := ctx.param("timeout")) else 0.0
        except ValueError as error:
            ctx.user = NOBODY
            if self.auditor is not None:
                self.auditor(ctx)
            raise status.bad_request(f"invalid timeout specified in the request URL - {error}") from error
        return wanted if 0 < wanted < self._request_timeout_seconds else self._request_timeout_seconds

    async def _authenticated(self, ctx: RequestContext) -> Reply:
        ctx.user = NOBODY
        try:
            ctx.user = await self.authenticate(ctx.request)
        finally:
            if self.auditor is not None:
                self.auditor(ctx)
        return await self._inner(ctx)

    async def authenticate(self, request: Request) -> UserInfo:
        """Return the authenticated user of a request.

        Raises:
            StatusError: 401.

        """
        for authenticator in self.authenticators:
            user = await authenticator.authenticate(request)
            if user is not None:
                return user
        if not self._allow_anonymous:
            raise status.unauthorized("Unauthorized")
        return ANONYMOUS

    async def _authorized(self, ctx: RequestContext) -> Reply:
        info = ctx.info
        if info.path not in ALWAYS_ALLOWED and not info.path.startswith(("/livez/", "/readyz/", "/healthz/")):
            decision = await self.authorizer.authorize(attributes_of(ctx))
            ctx.audit_annotations["authorization.k8s.io/decision"] = "allow" if decision.allowed else "forbid"
            ctx.audit_annotations["authorization.k8s.io/reason"] = decision.reason
            if not decision.allowed:
                raise refusal(attributes_of(ctx), decision.reason)
        return await self._dispatch(ctx)

    def _dress(self, ctx: RequestContext, reply: Reply) -> None:
        for callback in ctx.on_reply:
            callback(reply)
        headers = reply.headers
        headers.append(("audit-id", ctx.audit_id))
        if not any(name.lower() == "cache-control" for name, _ in headers):
            headers.append(("cache-control", "no-cache, private"))
        headers.extend(("warning", f'299 - "{_quoted(text)}"') for text in ctx.warnings)
        if isinstance(reply, Response):
            compress_in_slices(ctx, reply)


def _has_streamed_body(request: Request, reply: Reply) -> bool:
    return request.method != "HEAD" and isinstance(reply, Response) and not isinstance(reply.body, bytes)


async def _hear_out(request: Request) -> None:
    """Drain the body before rejecting a request. curl treats a response during its upload as a broken stream."""
    if request.method not in _WITH_BODIES:
        return
    heard = 0
    with contextlib.suppress(TimeoutError, BodyReadError):
        async with asyncio.timeout(_HEARING_SECONDS):
            async for piece in request.body_stream:
                heard += len(piece)
                if heard > _HEARING_BYTES:
                    return


def _quoted(text: str) -> str:
    """Escape text for a quoted string in an HTTP header. Control characters become spaces."""
    clean = "".join(char if char.isprintable() else " " for char in text)
    return clean.replace("\\", "\\\\").replace('"', '\\"').encode("latin-1", "replace").decode("latin-1")
