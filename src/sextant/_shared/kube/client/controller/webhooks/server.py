"""The HTTPS server of an operator's webhooks. Every replica runs one, whether or not it leads."""

import base64
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec
import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.files.scratch import scratch_directory
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.metrics import measured_webhook
from sextant._shared.kube.client.controller.webhooks import certificates
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS, Webhooks
from sextant._shared.kube.client.controller.webhooks.handlers import AdmissionHook, changes_only_managed_fields, convert
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.kube.client.response_status import is_conflict
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.webhook_expiry import EXPIRES_AT, LIFETIME_SECONDS
from sextant._shared.wire.http.host_guard import DEFAULT_GUARD
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import not_found, text_page
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._shared.wire.tolerance import redirecting_unclean_paths
from sextant._shared.wire.urls import join_host_port

SYNC_SECONDS = 10.0
DRAIN_SECONDS = 5.0
_MAX_REVIEW_BYTES = 64 << 20  # a conversion carries a whole list
logger = logging.getLogger("sextant.operator")


@dataclass(frozen=True, slots=True)
class WebhookOptions:
    """Where webhooks are served.

    With ``namespace``, the operator is deployed there behind the Service of its manifests. Without, it registers
    ``host`` and ``port`` with the API server itself while it runs.
    """

    host: str = "127.0.0.1"
    port: int = 0
    namespace: str = ""
    expires: bool = False
    """Whether what it registers itself stops refusing requests a minute after the process is killed."""
    certificate_directory: Path | None = None
    """A folder in which another program keeps ``tls.crt``, ``tls.key`` and ``ca.crt``."""
    revision: str = ""
    """The pod's ``pod-template-hash``, if the replicas publish the CRDs and webhooks; see ``staging``."""
    drain_seconds: float = 0.0
    """How long it goes on answering when it is stopped, since proxies learn only later that a pod is deleted."""


class _Review(msgspec.Struct, rename="camel"):
    api_version: str
    kind: str
    request: JSONObject


class WebhookServer:
    """A component that serves the webhooks. Once it has started, ``target`` is their clientConfig without a path."""

    def __init__(self, webhooks: Webhooks, client: RestClient, options: WebhookOptions, watched_namespace: str) -> None:
        self._webhooks, self._client, self._options = webhooks, client, options
        self._watched_namespace = watched_namespace
        self._closing = AsyncExitStack()
        self._file = Path()
        self._is_draining = False
        self.target: JSONObject = {}
        self.stand_ins: dict[str, list[str]] = {}
        """For each path of another release's webhooks, those of the functions that answer it; see ``succession``."""

    async def start(self, host: Host) -> None:
        options = self._options
        if directory := options.certificate_directory:
            tls = ServerTLS(str(directory / "tls.crt"), str(directory / "tls.key"))
        else:
            self._file = Path(self._closing.enter_context(scratch_directory("webhook-"))) / "tls.pem"
            tls = ServerTLS(str(self._file), str(self._file))
        if options.namespace:
            self.target = self._webhooks.in_cluster(options.namespace)
            await self.sync_certificates()
        else:
            certificate, key = certificates.issue(options.host, host.clock.now(), 10 * certificates.VALID)
            write_if_changed(self._file, certificate + key)
            self.target = {"caBundle": base64.b64encode(certificate).decode()}
        listener = TCPListener(options.host, options.port, tls)
        host_guard = None if options.namespace else DEFAULT_GUARD  # behind a Service, the Host is its name
        server = HttpServer(redirecting_unclean_paths(self._handle), [listener], clock=host.clock, guard=host_guard)
        await server.start(host)
        self._closing.push_async_callback(server.stop)
        if options.namespace:
            self._closing.push_async_callback(self._drain)
            host.spawn(self._follow(), name="certificates")
            return
        self.target["url"] = f"https://{join_host_port(options.host, server.addresses[0][1])}"
        for configuration in self._webhooks.configurations(self.target, self._watched_namespace):
            resource = CONFIGURATIONS[configuration["kind"]]
            if options.expires:
                configuration["metadata"] |= self._expiry()
                host.spawn(self._renew(configuration), name="expiry")
            await self._client.apply(resource, configuration, field_manager=self._webhooks.name, force=True)
            self._closing.push_async_callback(partial(self._unregister, configuration))

    async def stop(self) -> None:
        await self._closing.aclose()

    async def _drain(self) -> None:
        """Go on answering, and close each connection after its answer, so that none is in use when the server stops."""
        self._is_draining = True
        await self._client.clock.sleep(self._options.drain_seconds)

    async def _unregister(self, configuration: JSONObject) -> None:
        with suppress_status(404):
            await self._client.delete(CONFIGURATIONS[configuration["kind"]], configuration["metadata"]["name"])

    def _expiry(self) -> JSONObject:
        return {"annotations": {EXPIRES_AT: rfc3339(self._client.clock.now() + LIFETIME_SECONDS)}}

    async def _renew(self, configuration: JSONObject) -> None:
        resource = CONFIGURATIONS[configuration["kind"]]
        async for attempt in every(SYNC_SECONDS, "webhook expiry", self._client.clock, logger):
            with attempt:
                await self._client.patch(resource, configuration["metadata"]["name"], {"metadata": self._expiry()})

    async def _follow(self) -> None:
        async for attempt in every(SYNC_SECONDS, "webhook certificates", self._client.clock, logger):
            with attempt:
                await self.sync_certificates()

    async def sync_certificates(self) -> None:
        """Rotate the shared certificates if due, publish their bundle, and serve the current one.

        Of a certificate directory only the authority is published, and only if the replicas write the configurations.
        """
        if directory := self._options.certificate_directory:
            if self._options.revision:
                await self._publish((directory / "ca.crt").read_bytes())
            return
        while True:
            try:
                data = await certificates.shared(self._client, self._webhooks.service, self._options.namespace)
                await self._publish(certificates.bundle(data))
            except StatusError as error:
                if not is_conflict(error):  # another replica was quicker
                    raise
            else:
                write_if_changed(self._file, data["tls.crt"] + data["tls.key"])
                return

    async def _publish(self, trusted: bytes) -> None:
        bundle = self.target["caBundle"] = base64.b64encode(trusted).decode()
        configurations = self._webhooks.configurations(self._webhooks.in_cluster(self._options.namespace))
        holders = [(CONFIGURATIONS[found["kind"]], found["metadata"]["name"]) for found in configurations]
        for resource, name in (*holders, *((CUSTOMRESOURCEDEFINITIONS, name) for name in self._webhooks.converted)):
            obj = await find(self._client, resource, name) or {}  # it may be published later
            conversion = obj.get("spec", {}).get("conversion", {}).get("webhook")
            webhooks = [conversion] if conversion else obj.get("webhooks") or []
            outdated = [webhook for webhook in webhooks if webhook["clientConfig"].get("caBundle") != bundle]
            for webhook in outdated:
                webhook["clientConfig"]["caBundle"] = bundle
            if outdated:
                await self._client.update(resource, obj)

    async def _handle(self, request: Request) -> Response:
        paths = self.stand_ins.get(request.path, [request.path])
        hooks = [hook for hook in self._webhooks.hooks if hook.path in paths]
        if request.method != "POST" or not (hooks or request.path == "/convert" or request.path in self.stand_ins):
            return not_found()
        respond = self._convert if request.path == "/convert" else partial(self._review, hooks)
        return await measured_webhook(request.path, self._answer(request, respond), self._client.clock)

    async def _convert(self, asked: JSONObject) -> JSONObject:
        return convert(self._webhooks.converters, asked)

    async def _review(self, hooks: Sequence[AdmissionHook], asked: JSONObject) -> JSONObject:
        """Ask the functions until one refuses. At most one of them may mutate."""
        response: JSONObject = {"allowed": True}
        if self._is_withdrawal(asked):
            return response
        for hook in hooks:
            if response["allowed"] and asked["operation"] in hook.operations:
                response = await hook.review(asked, self._client, self._webhooks.converters)
        return response

    def _is_withdrawal(self, asked: JSONObject) -> bool:
        """Whether a replica withdraws a version from an object, which must succeed even if that is invalid by now."""
        account = f"system:serviceaccount:{self._options.namespace}:{self._webhooks.name}"
        is_replica = bool(self._options.revision) and (asked.get("userInfo") or {}).get("username") == account
        return is_replica and changes_only_managed_fields(asked)

    async def _answer(self, request: Request, respond: Callable[[JSONObject], Awaitable[JSONObject]]) -> Response:
        """Answer an admission or conversion review with what ``respond`` makes of its request."""
        try:
            review = msgspec.json.decode(await request.body(_MAX_REVIEW_BYTES), type=_Review)
        except (msgspec.DecodeError, RecursionError) as error:
            return text_page(400, f"not a review: {error}")
        asked = review.request
        try:
            response = await respond(asked)
        except Exception as error:  # the API server applies the failure policy
            logger.exception("webhook %s failed: %r", request.path, error)  # noqa: TRY401 - a test's report has no trace
            return text_page(500, f"{type(error).__name__}: {error}")
        answer = {
            "apiVersion": review.api_version,
            "kind": review.kind,
            "response": {"uid": asked.get("uid"), **response},
        }
        closing = [("connection", "close")] if self._is_draining else []
        return Response(200, [("content-type", "application/json"), *closing], orjson.dumps(answer))
