"""A member of a consumer group. Everything here blocks, and runs on the client's thread."""

import logging
from collections.abc import Iterable, Mapping
from typing import Any, Final

from sextant._systems.collector.kafka.client import library

type Partition = tuple[str, int]
_POLL_SECONDS: Final = 0.2
_BATCH_RECORDS: Final = 500
_BATCH_BYTES: Final = 4 << 20


class GroupMember:
    """Fetches records, and commits only the offsets that it is given."""

    def __init__(self, consumer: Any, logger: logging.Logger, *, commits_itself: bool) -> None:
        self._library = library()
        self._consumer = consumer
        self._logger = logger
        self._commits_itself = commits_itself
        self.assigned: set[Partition] = set()
        """The partitions that rebalances have assigned since the caller last cleared this."""

    def join(self, topics: list[str]) -> None:
        self._consumer.subscribe(topics, on_assign=self._on_assign)

    def _on_assign(self, _consumer: object, partitions: list[Any]) -> None:
        self.assigned |= {(one.topic, one.partition) for one in partitions}

    def fetch(self, offsets: Mapping[Partition, int], resumed: Iterable[Partition]) -> list[Any]:
        """Mark ``offsets`` as the next to read, resume partitions, and return the records that have arrived."""
        self._mark(offsets)
        for partition in resumed:
            self._try("resume", [self._library.TopicPartition(*partition)])
        found: list[Any] = []
        size = 0
        while len(found) < _BATCH_RECORDS and size < _BATCH_BYTES:
            record = self._consumer.poll(0 if found else _POLL_SECONDS)
            if record is None:
                break
            if record.error() is not None:
                self._logger.warning("Consuming failed", extra={"error": record.error().str()})
                break
            found.append(record)
            size += len(record.value() or b"")
        return found

    def rewind(self, partition: Partition, offset: int) -> None:
        """Pause a partition. When it resumes, it begins again at ``offset``."""
        place = self._library.TopicPartition(*partition, offset)
        self._try("pause", [place])
        self._try("seek", place)

    def leave(self, offsets: Mapping[Partition, int]) -> None:
        """Commit, and leave the group."""
        self._mark(offsets)
        self._consumer.close()

    def _mark(self, offsets: Mapping[Partition, int]) -> None:
        places = [self._library.TopicPartition(*partition, offset) for partition, offset in offsets.items()]
        if places and self._commits_itself:
            self._try("store_offsets", offsets=places)
        elif places:
            self._try("commit", offsets=places, asynchronous=False)

    def _try(self, method: str, *arguments: Any, **named: Any) -> None:
        """Make a call that fails if a rebalance took the partition. Its next owner starts at the last commit."""
        try:
            getattr(self._consumer, method)(*arguments, **named)
        except self._library.KafkaException as error:
            self._logger.warning("Kafka's %s failed: records may be repeated", method, extra={"error": str(error)})
