"""The remote-write client of one endpoint, with retries and backoff."""

import hashlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.threads import in_daemon_thread
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.instruments import Histogram
from sextant._shared.promlib.config.encode import dump
from sextant._shared.promlib.httpclient.aws import AwsIdentity, AwsSession
from sextant._shared.promlib.httpclient.client import Signer, WebClient
from sextant._shared.promlib.httpclient.errors import RequestError, StatusError
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._systems.prometheus.config.limitations import signing_problem
from sextant._systems.prometheus.config.sections import WRITE_2, RemoteWrite, SigV4
from sextant._systems.prometheus.remote.write_batches import Part, request_body

_WRITTEN: Final = tuple(f"x-prometheus-remote-write-{kind}-written" for kind in ("samples", "histograms", "exemplars"))
_DURATION_BOUNDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 60, 120, 300)
LONGEST_WAIT: Final = 600.0
"""The longest ``Retry-After`` delay that is honoured, in seconds."""
RETRY_LOG_SECONDS: Final = 60.0
"""The shortest time between two warnings about retries to one endpoint."""


@dataclass(slots=True)
class WriteStatistics:
    """Sample counters of one remote-write endpoint."""

    sent: int = 0
    retried: int = 0
    dropped: int = 0
    """Samples permanently rejected by the endpoint, too old, or lost to queue overflow."""
    requests: int = 0
    bytes: int = 0
    latest_sent: int = 0
    """The highest timestamp sent successfully, in milliseconds."""
    last_error: str = ""
    too_old: int = 0
    """The part of ``dropped`` that exceeded ``sample_age_limit``."""


class UnconfirmedError(RequestError):
    """The endpoint returned success, but reported that it wrote nothing."""


class UnsupportedSignatureError(SextantError):
    """The configuration requires a request signing method that Sextant does not support."""


def _aws_signer(sigv4: SigV4) -> Signer:
    role = sigv4.role_arn, sigv4.external_id, sigv4.session_name, sigv4.tags, sigv4.use_fips_sts_endpoint
    session = AwsSession(AwsIdentity(sigv4.region, sigv4.access_key, sigv4.secret_key, sigv4.profile, *role))

    async def sign(method: str, url: str, headers: Sequence[tuple[str, str]], body: bytes) -> list[tuple[str, str]]:
        return await in_daemon_thread(partial(session.sign, sigv4.service_name or "aps", url, headers, body, method))

    return sign


class WriteClient:
    """The HTTP client that sends remote-write requests to one endpoint, with retries."""

    def __init__(self, settings: RemoteWrite, clock: Clock) -> None:
        if problem := signing_problem(settings):
            raise UnsupportedSignatureError(f"remote_write {settings.url}: {problem}")
        self._sign = _aws_signer(settings.sigv4) if settings.sigv4 else None
        self.durations = Histogram(
            "prometheus_remote_storage_sent_batch_duration_seconds",
            "Duration of a request.",
            _DURATION_BOUNDS,
            ("remote_name", "url"),
        )
        self.settings = settings
        self.name = settings.name or hashlib.sha256(dump(settings).encode()).hexdigest()[:6]
        """The ``remote_name`` label. A hash of the settings, without secrets, tells unnamed queues of one URL apart."""
        self.statistics = WriteStatistics()
        self.is_failing = False
        """Whether the last request failed with a recoverable error."""
        self._clock = clock
        self._next_warning = clock.monotonic()
        self._client = WebClient(settings.http, clock, USER_AGENT)
        self._is_second = settings.protobuf_message == WRITE_2
        self._headers = [
            ("content-encoding", "snappy"),
            (
                "content-type",
                f"application/x-protobuf;proto={settings.protobuf_message}"
                if self._is_second
                else "application/x-protobuf",
            ),
            ("x-prometheus-remote-write-version", "2.0.0" if self._is_second else "0.1.0"),
            *settings.headers.items(),
        ]
        self._logger = logging.getLogger("sextant.metrics.remote")

    async def close(self) -> None:
        await self._client.close()

    async def send(self, parts: Sequence[Part]) -> None:
        """Send the samples, returning once they are delivered or permanently dropped."""
        limit = self.settings.queue_config.sample_age_limit
        backoff = self._backoff()
        while True:  # samples grow too old between retries, too
            oldest = (self._clock.now() - limit) * 1000 if limit else 0
            wanted = [part for part in parts if part.latest >= oldest]
            too_old = sum(map(len, parts)) - sum(map(len, wanted))
            self.statistics.dropped += too_old
            self.statistics.too_old += too_old
            if not (parts := wanted):
                return
            body, count = request_body(parts, is_second=self._is_second), sum(map(len, parts))
            is_delivered = await (self._attempt(body, count, backoff) if limit else self.post(body, count))
            if is_delivered:
                self.statistics.latest_sent = max(self.statistics.latest_sent, *(part.latest for part in parts))
            if is_delivered is not None:
                return

    async def post(self, body: bytes, count: int) -> bool:
        """Post a remote-write request body, retrying recoverable errors.

        ``count`` is the number of items in the body, for logging. Return False if the endpoint rejects the request
        permanently.
        """
        backoff = self._backoff()
        while (is_delivered := await self._attempt(body, count, backoff)) is None:
            pass
        return is_delivered

    def _backoff(self) -> Backoff:
        queue = self.settings.queue_config
        return Backoff(queue.min_backoff, max(queue.max_backoff, queue.min_backoff))

    async def _attempt(self, body: bytes, count: int, backoff: Backoff) -> bool | None:
        """Post a remote-write request body once, and return whether it was delivered.

        After a recoverable error, wait for ``backoff`` and return None. ``count`` is the number of items in the body,
        for logging.
        """
        statistics = self.statistics
        try:
            await self._post_once(body)
        except RequestError as error:
            statistics.last_error = one_sentence(error)
            details = {"url": str(self.settings.url), "count": count, "err": str(error)}
            self.is_failing = self._is_worth_another(error)
            if not self.is_failing:
                statistics.dropped += count
                self._logger.error("non-recoverable error", extra=details)  # noqa: TRY400 - the other side is the reason
                return False
            wait = backoff.next()
            if isinstance(error, StatusError) and error.retry_after is not None:
                wait = max(wait, min(error.retry_after, LONGEST_WAIT))
            statistics.retried += count
            if (now := self._clock.monotonic()) >= self._next_warning:
                self._next_warning = now + RETRY_LOG_SECONDS
                self._logger.warning("Failed to send batch, retrying", extra=details)
            await self._clock.sleep(wait)
            return None
        statistics.sent += count
        statistics.bytes += len(body)
        statistics.last_error, self.is_failing = "", False
        return True

    async def _post_once(self, body: bytes) -> None:
        url = self.settings.url
        self.statistics.requests += 1
        began = self._clock.monotonic()
        try:
            reply = await self._client.request(
                "POST",
                url.reveal(),
                headers=self._headers,
                body=body,
                timeout_seconds=self.settings.remote_timeout,
                sign=self._sign,
            )
        finally:
            self.durations.observe(self._clock.monotonic() - began, self.name, str(url))
        reply.check(str(url), self._clock.now())
        if self._is_second and all(reply.headers.get(name) in ("", "0") for name in _WRITTEN):
            raise UnconfirmedError(f"{url} confirms no sample of remote write 2.0: it may know 1.0 only")

    def _is_worth_another(self, error: RequestError) -> bool:
        if not isinstance(error, StatusError):
            return not isinstance(error, UnconfirmedError)
        return error.status >= 500 or (error.status == 429 and self.settings.queue_config.retry_on_http_429)
