"""The ``kafka`` exporter's producer."""

import asyncio
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Payload, Settings, Signal
from sextant._systems.collector.errors import ConsumerError, OversizedError, PermanentError, PoisonError, RefusedError
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.exporters.kafka.config import KafkaExporterConfig
from sextant._systems.collector.exporters.kafka.records import records
from sextant._systems.collector.isolation import encoded
from sextant._systems.collector.kafka.client import ClientThread, library

_POLL_SECONDS: Final = 0.2
_RECORD_OVERHEAD: Final = 200
_ERRORS: Final[dict[str, type[ConsumerError]]] = {
    **dict.fromkeys(("MSG_SIZE_TOO_LARGE", "RECORD_LIST_TOO_LARGE"), OversizedError),
    **dict.fromkeys(("TOPIC_EXCEPTION", "TOPIC_AUTHORIZATION_FAILED", "INVALID_RECORD", "_INVALID_ARG"), PoisonError),
    **dict.fromkeys(("CLUSTER_AUTHORIZATION_FAILED", "UNSUPPORTED_COMPRESSION_TYPE"), PermanentError),
}
"""The errors that a retry cannot mend."""


class _Delivery:
    """Collects the delivery reports of one payload's records, which arrive on the client's thread."""

    def __init__(self, count: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._missing = count
        self.error: Any = None
        self.is_complete = asyncio.Event()

    def report(self, error: Any, _record: object) -> None:
        self.error = self.error or error
        self._missing -= 1
        if not self._missing:
            self._loop.call_soon_threadsafe(self.is_complete.set)


class KafkaProducer:
    """Produces a payload's records. ``push`` returns once the brokers have acknowledged all of them."""

    def __init__(self, config: KafkaExporterConfig, settings: Settings) -> None:
        for signal in settings.signals:
            valid, encoding = (
                ["otlp_proto", "otlp_json", *(["raw"] if signal is Signal.LOGS else [])],
                config.of(signal).encoding,
            )
            if encoding not in valid:
                raise ValueError(f'{signal}: encoding "{encoding}" is not supported (valid values: {valid})')
        self._library = library()
        self._config = config
        self._logger = settings.logger
        self._thread: ClientThread | None = None
        self._tasks = TaskSet(lambda error: self._logger.error("%s", one_sentence(error), exc_info=error))

    async def start(self, host: Host) -> None:
        self._thread = ClientThread(self._library.Producer, self._config.properties(), self._logger)
        self._tasks.spawn(self._serve_reports(self._thread, host.clock), name="delivery reports")

    async def _serve_reports(self, thread: ClientThread, clock: Clock) -> None:
        # The poll itself waits, so only a failure needs a pause.
        async for attempt in every(0, "Kafka delivery reports", clock, self._logger, retry_after=_POLL_SECONDS):
            with attempt:
                await thread.run(thread.client.poll, _POLL_SECONDS)

    async def stop(self) -> None:
        thread, self._thread = self._thread, None
        if thread is not None:
            await self._tasks.cancel()
            thread.client.purge(blocking=False)  # what remains belongs to attempts that have timed out
            await thread.close(thread.client.close)

    async def push(self, payload: Payload) -> int:
        made, left_out = await encoded(lambda some: list(records(some, self._config)), payload, self._logger)
        if self._thread is None:
            raise RefusedError("the Kafka producer is not running")
        if not made:
            return left_out
        headers = self._headers(payload)
        size = max(len(record.value) + len(record.key or b"") for record in made)
        size += _RECORD_OVERHEAD + sum(len(name) + len(value) + 10 for name, value in headers)
        if size > self._config.producer.max_message_bytes:
            raise OversizedError(f"a record of about {size} bytes exceeds producer::max_message_bytes")
        delivery = _Delivery(len(made))
        try:
            for topic, key, value in made:
                self._thread.client.produce(topic, value, key, headers=headers, on_delivery=delivery.report)
        except BufferError as error:
            raise RefusedError("the Kafka producer's queue is full") from error
        except self._library.KafkaException as error:
            raise _refusal(error.args[0]) from error
        except ValueError as error:
            raise PoisonError(f"invalid topic: {error}") from error
        await delivery.is_complete.wait()
        if delivery.error is not None:
            raise _refusal(delivery.error)
        return left_out

    def _headers(self, payload: Payload) -> list[tuple[str, bytes]]:
        metadata, keys = payload.client.metadata, self._config.include_metadata_keys
        pairs = [(name, str(value)) for name, value in self._config.record_headers.items()]
        pairs += [(key, value) for key in keys for value in metadata.get(key.lower(), ())]
        return [(name, value.encode()) for name, value in pairs]


def _refusal(error: Any) -> ConsumerError:
    return _ERRORS.get(error.name(), RefusedError)(f"error exporting to Kafka: {error.str()}")


def build(config: KafkaExporterConfig, settings: Settings) -> SendingExporter:
    client = KafkaProducer(config, settings)
    return SendingExporter(client, settings, config.sending_queue, config.retry_on_failure, config.timeout)
