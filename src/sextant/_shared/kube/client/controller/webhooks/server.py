"""The HTTPS server of an operator's webhooks. Every replica runs one, whether or not it leads."""

import base64
import logging
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.webhooks import certificates
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS, Webhooks
from sextant._shared.kube.client.controller.webhooks.handlers import convert
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, SECRETS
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
        self.target: JSONObject = {}

    async def start(self, host: Host) -> None:
        options = self._options
        self._file = Path(self._closing.enter_context(TemporaryDirectory(prefix="webhook-"))) / "tls.pem"
        if options.namespace:
            trusted = await self.sync_certificates()
        else:
            trusted, key = certificates.issue(options.host, host.clock.now(), 10 * certificates.VALID)
            write_if_changed(self._file, trusted + key)
        listener = TCPListener(options.host, options.port, ServerTLS(str(self._file), str(self._file)))
        host_guard = None if options.namespace else DEFAULT_GUARD  # behind a Service, the Host is its name
        server = HttpServer(redirecting_unclean_paths(self._handle), [listener], clock=host.clock, guard=host_guard)
        await server.start(host)
        self._closing.push_async_callback(server.stop)
        self.target = {"caBundle": base64.b64encode(trusted).decode()}
        if options.namespace:
            self.target |= self._webhooks.in_cluster(options.namespace)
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

    async def sync_certificates(self) -> bytes:
        """Rotate the shared certificates if due, publish their bundle, serve the current one, and return the bundle."""
        while True:
            try:
                data = await self._shared_certificates()
                await self._publish(base64.b64encode(certificates.bundle(data)).decode())
            except StatusError as error:
                if not is_conflict(error):  # another replica was quicker
                    raise
            else:
                write_if_changed(self._file, data["tls.crt"] + data["tls.key"])
                return certificates.bundle(data)

    async def _shared_certificates(self) -> dict[str, bytes]:
        name, namespace = self._webhooks.service, self._options.namespace
        secret = await self._client.get(SECRETS, name, namespace)
        present = {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
        wanted = certificates.rotated(present, f"{name}.{namespace}.svc", self._client.clock.now())
        if wanted != present:
            data = {key: base64.b64encode(value).decode() for key, value in wanted.items()}
            await self._client.update(SECRETS, {**secret, "data": data})
        return wanted

    async def _publish(self, bundle: str) -> None:
        configurations = self._webhooks.configurations(self._webhooks.in_cluster(self._options.namespace))
        holders = [(CONFIGURATIONS[found["kind"]], found["metadata"]["name"]) for found in configurations]
        for resource, name in (*holders, *((CUSTOMRESOURCEDEFINITIONS, name) for name in self._webhooks.converted)):
            obj = await self._client.get(resource, name)
            webhooks = [obj["spec"]["conversion"]["webhook"]] if "spec" in obj else obj.get("webhooks") or []
            outdated = [webhook for webhook in webhooks if webhook["clientConfig"].get("caBundle") != bundle]
            for webhook in outdated:
                webhook["clientConfig"]["caBundle"] = bundle
            if outdated:
                await self._client.update(resource, obj)

    async def _handle(self, request: Request) -> Response:
        hook = next((hook for hook in self._webhooks.hooks if request.path == f"/admit/{hook.name}"), None)
        if request.method != "POST" or (hook is None and request.path != "/convert"):
            return not_found()
        try:
            review = msgspec.json.decode(await request.body(_MAX_REVIEW_BYTES), type=_Review)
        except (msgspec.DecodeError, RecursionError) as error:
            return text_page(400, f"not a review: {error}")
        asked = review.request
        try:
            response = await hook.review(asked, self._client) if hook else convert(self._webhooks.converters, asked)
        except Exception as error:  # the API server applies the failure policy
            logger.exception("webhook %s failed: %r", request.path, error)  # noqa: TRY401 - a test's report has no trace
            return text_page(500, f"{type(error).__name__}: {error}")
        answer = {
            "apiVersion": review.api_version,
            "kind": review.kind,
            "response": {"uid": asked.get("uid"), **response},
        }
        return Response(200, [("content-type", "application/json")], orjson.dumps(answer))
