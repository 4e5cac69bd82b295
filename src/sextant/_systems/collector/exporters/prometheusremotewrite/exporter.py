"""The remote write exporter: sends requests concurrently and retries each one separately."""

import asyncio
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.component import Host
from sextant._shared.promlib.otlp.write_requests import requests_v1, requests_v2
from sextant._systems.collector.component import Payload, Settings
from sextant._systems.collector.errors import PermanentError, RefusedError, is_permanent
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.exporterhelper.retry_sender import RetrySender
from sextant._systems.collector.exporters.prometheusremotewrite.config import V2, PrometheusRemoteWriteConfig
from sextant._systems.collector.exporters.prometheusremotewrite.translation import Translator
from sextant._systems.collector.isolation import encoded
from sextant._systems.collector.net.compression import compress_off_loop
from sextant._systems.collector.net.http_client import PostClient
from sextant._systems.collector.net.responses import error_of_http
from sextant._systems.collector.pdata.payload import Client

_SERVER_ERRORS: Final = range(500, 600)


class RemoteWriter:
    """The remote write client of a ``SendingExporter``. It does its own retries, per request."""

    def __init__(self, config: PrometheusRemoteWriteConfig, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._url = config.client.endpoint
        parts = urlsplit(self._url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f'invalid endpoint: "{self._url}"')
        self._translator = Translator(config)
        self._client: PostClient | None = None
        self._running: set[RetrySender] = set()
        self._is_stopping = False
        is_second = config.protobuf_message == V2
        self._headers = [
            ("content-encoding", "snappy"),
            ("content-type", f"application/x-protobuf{f';proto={V2}' if is_second else ''}"),
            ("x-prometheus-remote-write-version", "2.0.0" if is_second else "0.1.0"),
        ]

    async def start(self, host: Host) -> None:
        self._client = PostClient(self._url, self._config.client, self._settings, host)

    async def stop(self) -> None:
        if self._client is not None:
            await self._client.close()

    def stop_trying(self) -> None:
        """Let in-flight requests finish their current attempt, and stop retrying."""
        self._is_stopping = True
        for attempts in self._running:
            attempts.stop()

    def _requests(self, payload: Payload) -> tuple[list[bytes], list[str]]:
        """Return the write requests for a payload, and the errors of the metrics that cannot be translated."""
        samples = self._translator.samples(payload.parts)
        if self._config.protobuf_message == V2:
            return requests_v2(samples, self._config.batch_bytes), samples.problems
        return requests_v1(samples, self._config.batch_bytes, has_metadata=self._config.send_metadata), samples.problems

    async def push(self, payload: Payload) -> int:
        (made, errors), left_out = await encoded(self._requests, payload, self._settings.logger)
        if errors:
            self._settings.logger.debug(
                "failed to translate metrics, exporting remaining metrics", extra={"error": "; ".join(errors[:10])}
            )
        requests = iter(made)
        failed: list[Exception] = []

        async def work() -> None:
            for request in requests:
                try:
                    await self._send(request, payload)
                except (RefusedError, PermanentError, OSError) as error:
                    failed.append(error)

        async with asyncio.TaskGroup() as workers:
            for _ in range(min(self._config.parallelism, len(made))):
                workers.create_task(work())
        if failed:
            text = "; ".join(map(str, failed[:10]))
            raise PermanentError(text) if any(map(is_permanent, failed)) else RefusedError(text)
        return left_out

    async def _send(self, request: bytes, payload: Payload) -> None:
        """Send one request, with retries."""
        body = await compress_off_loop("snappy", request)
        attempts = RetrySender(
            lambda given: self._post(body, given.client),
            self._config.retry_on_failure,
            self._config.attempt_seconds,
            self._settings.clock,
            self._settings.logger,
        )
        if self._is_stopping:
            attempts.stop()
        self._running.add(attempts)
        try:
            await attempts.send(payload)
        finally:
            self._running.discard(attempts)

    async def _post(self, body: bytes, sender: Client) -> None:
        if self._client is None:
            raise RefusedError(f'exporter "{self._settings.id}" is not running')
        headers = list(self._headers)
        for key in self._config.include_metadata_keys:
            headers += ((key.lower(), value) for value in sender.metadata.get(key.lower(), ()))
        reply = await self._client.post(headers, body, sender)
        if 200 <= reply.status <= 299:
            return
        refusal = error_of_http(self._client.url, reply, self._settings.clock)
        if reply.status in _SERVER_ERRORS and is_permanent(refusal):
            raise RefusedError(str(refusal))
        raise refusal


class RemoteWriteExporter(SendingExporter):
    """A ``SendingExporter`` that stops its client's retries on shutdown."""

    def __init__(self, config: PrometheusRemoteWriteConfig, settings: Settings) -> None:
        queue = config.remote_write_queue
        held = QueueConfig(queue_size=queue.queue_size, num_consumers=1) if queue.enabled else None
        self._writer = RemoteWriter(config, settings)
        super().__init__(self._writer, settings, held, RetryConfig(enabled=False), 0)

    async def stop(self) -> None:
        self._writer.stop_trying()
        await super().stop()
