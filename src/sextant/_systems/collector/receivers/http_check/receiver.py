"""The ``http_check`` receiver: requests URLs, and records the outcomes as metrics."""

import asyncio
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Final
from urllib.parse import urljoin, urlsplit

from cryptography import x509
from msgspec import structs
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.dialer import open_stream
from sextant._shared.wire.http.messages import ClientStream, TransportError
from sextant._systems.collector.component import Consumer, Duration, Payload, Settings, Signal
from sextant._systems.collector.net.config import ClientTLSConfig
from sextant._systems.collector.net.http_client import PostClient
from sextant._systems.collector.receivers.http_check.config import CATALOG, HTTPCheckConfig, Target
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.controller import Controller

MAX_VALIDATED_BYTES: Final = 10 << 20
_DEFAULT_SECONDS: Final = 30
_SAN_KINDS: Final = (x509.IPAddress, x509.UniformResourceIdentifier, x509.DNSName, x509.RFC822Name)
_MAX_REDIRECTS: Final = 10
_BODY_METRICS: Final = ("httpcheck.response.size", "httpcheck.validation.passed", "httpcheck.validation.failed")


class HTTPCheck:
    """The ``http_check`` receiver. URLs are checked concurrently, and a failure is a data point like any other."""

    def __init__(self, config: HTTPCheckConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._metrics = MetricsRecorder(CATALOG, config.metrics)
        self._checks: list[tuple[Target, PostClient]] = []
        self._host: Host | None = None
        self._started = 0
        # Each check has the timeout, so that a slow URL does not cost the results of the others.
        schedule = structs.replace(config, timeout=Duration(0))
        self.controller = Controller(schedule, settings, next_[Signal.METRICS], self._scrape)

    async def start(self, host: Host) -> None:
        self._host, self._started = host, self._now()
        for target in self._config.targets:
            self._checks += [(target, PostClient(url, target, self._settings, host)) for url in target.urls]
        await self.controller.start(host)

    async def stop(self) -> None:
        await self.controller.stop()
        while self._checks:
            await self._checks.pop()[1].close()

    async def _scrape(self) -> Payload:
        now, message = self._now(), MetricsData()
        async with asyncio.TaskGroup() as group:
            for target, client in self._checks:
                group.create_task(self._check(target, client))
        self._metrics.emit(message, now, self._started)
        return Payload.of(Signal.METRICS, message)

    async def _check(self, target: Target, client: PostClient) -> None:
        clock, add, about = self._settings.clock, self._metrics.add, {"http.url": _shown(client.url, target)}
        limit = target.timeout or self._config.timeout or _DEFAULT_SECONDS
        began, took, status = clock.monotonic(), None, 0
        try:
            async with AsyncExitStack() as stack, timeout(clock, limit):
                reply = await self._follow(target, client, stack)
                took, status = clock.monotonic() - began, reply.status
                if self._metrics.is_enabled(*_BODY_METRICS):
                    await self._check_body(target, reply, about)
                if self._metrics.is_enabled("httpcheck.tls.cert_remaining") and client.url.startswith("https:"):
                    await self._check_certificate(target.tls, client.url, about)
        except (TransportError, SextantError, OSError, ValueError) as error:
            text = f"no answer within {limit:g} s" if isinstance(error, TimeoutError) else one_sentence(error)
            add("httpcheck.error", 1, **about, **{"error.message": text})
        add("httpcheck.duration", (clock.monotonic() - began if took is None else took) * 1000, **about)
        for hundreds in range(1, 6):
            matches = status // 100 == hundreds
            code = {"http.status_code": status} if matches else {}
            request = {"http.method": target.method or "GET", "http.status_class": f"{hundreds}xx"}
            add("httpcheck.status", int(matches), **about, **code, **request)

    async def _follow(self, target: Target, own: PostClient, stack: AsyncExitStack) -> ClientStream:
        """Send the request and follow redirects. ``stack`` closes what is opened on the way."""
        assert self._host is not None
        url, method, body = own.url, target.method or "GET", target.body.encode()
        for _ in range(_MAX_REDIRECTS + 1):
            client = own
            if urlsplit(url)[:2] != urlsplit(own.url)[:2]:
                tls = structs.replace(target.tls, server_name_override="", reload_interval=Duration(0))
                anonymous = Target(endpoint=url, tls=tls, proxy_url=target.proxy_url)
                client = PostClient(url, anonymous, self._settings, self._host)
                stack.push_async_callback(client.close)
            headers = [("content-type", target.content_type)] if body and target.content_type else []
            reply = await client.stream(method, url, headers, body)
            stack.push_async_callback(reply.close)
            if reply.status not in (301, 302, 303, 307, 308) or "location" not in reply.headers:
                return reply
            await reply.close()
            url = urljoin(url, reply.headers.get("location"))
            if reply.status < 307:
                method, body = "HEAD" if method == "HEAD" else "GET", b""
        raise ValueError(f"stopped after {_MAX_REDIRECTS} redirects")

    async def _check_body(self, target: Target, reply: ClientStream, about: Mapping[str, str]) -> None:
        kept, size = bytearray(), 0
        while piece := await reply.read():
            size += len(piece)
            kept += piece[: MAX_VALIDATED_BYTES - len(kept)]
        self._metrics.add("httpcheck.response.size", size, **about)
        for validation in target.validations:
            for kind, holds in validation.results(bytes(kept), size):
                name = "httpcheck.validation.passed" if holds else "httpcheck.validation.failed"
                self._metrics.add(name, 1, **about, **{"validation.type": kind})

    async def _check_certificate(self, tls: ClientTLSConfig, url: str, about: Mapping[str, str]) -> None:
        parts = urlsplit(url)
        _, writer = await open_stream(
            parts.hostname or "",
            parts.port or 443,
            context=tls.made().context(),
            server_name=tls.server_name_override,
        )
        encoded = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.transport.abort()
        certificate = x509.load_der_x509_certificate(encoded)
        common = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        lists = [one.value for one in certificate.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
        described: dict[str, str | tuple[str, ...]] = {
            "http.tls.issuer": certificate.issuer.rfc4514_string(),
            "http.tls.cn": str(common[0].value) if common else "",
            "http.tls.san": tuple(
                str(name.value) for kind in _SAN_KINDS for names in lists for name in names if isinstance(name, kind)
            ),
        }
        remaining = certificate.not_valid_after_utc.timestamp() - self._settings.clock.now()
        self._metrics.add("httpcheck.tls.cert_remaining", remaining, **about, **described)

    def _now(self) -> int:
        return int(self._settings.clock.now() * 1e9)


def _shown(url: str, target: Target) -> str:
    """Return a client's URL as it was configured, but without a password: the client has added a ``/``."""
    return url if url in target.urls or urlsplit(url).path != "/" else url.removesuffix("/")
