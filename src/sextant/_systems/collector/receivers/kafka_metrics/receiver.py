"""The ``kafka_metrics`` receiver: asks a cluster for its brokers, partitions and consumer groups."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final, Literal

import msgspec
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Consumer, Duration, Payload, Settings, Signal
from sextant._systems.collector.kafka.client import ClientThread, library
from sextant._systems.collector.kafka.config import ClientConfig
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog
from sextant._systems.collector.receivers.scraping.controller import Controller
from sextant._systems.collector.receivers.scraping.settings import (
    AttributeSettings,
    IntervalConfig,
    MetricSettings,
    check_measures,
)

CATALOG: Final = catalog(
    "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/kafkametricsreceiver",
    """
    kafka.brokers | {brokers} | updown int | | Brokers in the cluster.
    kafka.consumer_group.lag | 1 | gauge int | group topic partition | Records of a partition that a group has not read.
    kafka.consumer_group.lag_sum | 1 | gauge int | group topic | Records of a topic that a group has not read.
    kafka.consumer_group.members | {members} | updown int | group | Members of a group.
    kafka.consumer_group.offset | 1 | gauge int | group topic partition | A group's committed offset in a partition.
    kafka.consumer_group.offset_sum | 1 | gauge int | group topic | The sum of a group's committed offsets in a topic.
    kafka.partition.current_offset | 1 | gauge int | topic partition | The offset of a partition's next record.
    kafka.partition.oldest_offset | 1 | gauge int | topic partition | The offset of a partition's oldest record.
    kafka.partition.replicas | {replicas} | updown int | topic partition | Replicas of a partition.
    kafka.partition.replicas_in_sync | {replicas} | updown int | topic partition | Replicas that are in sync.
    kafka.topic.partitions | {partitions} | updown int | topic | Partitions of a topic.
    """,
    "-kafka.cluster.alias",
)
type Offsets = dict[tuple[str, int], int]


class KafkaMetricsConfig(ClientConfig, frozen=True):
    """Configuration of the ``kafka_metrics`` receiver."""

    collection_interval: Duration = Duration(60)
    initial_delay: Duration = Duration(1)
    timeout: Duration = Duration(0)
    scrapers: list[Literal["brokers", "topics", "consumers"]] = msgspec.field(default_factory=list)
    topic_match: str = "^[^_].*$"
    group_match: str = ".*"
    cluster_alias: str = ""
    metrics: dict[str, MetricSettings] = msgspec.field(default_factory=dict)
    resource_attributes: dict[str, AttributeSettings] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.schedule()
        check_measures([CATALOG], self.metrics, self.resource_attributes)
        for key in ("topic_match", "group_match"):
            try:
                Regex(getattr(self, key))
            except PatternError as error:
                raise ValueError(f"'{key}': {error}") from error

    def schedule(self) -> IntervalConfig:
        return IntervalConfig(collection_interval=self.collection_interval, initial_delay=self.initial_delay)


class _Scrape:
    """One scrape. It blocks. A partition or group that cannot be read is left out, and named in ``problems``."""

    def __init__(self, admin: Any, config: KafkaMetricsConfig) -> None:
        self._library = library()
        self._admin = admin
        self._config = config
        self._seconds = config.timeout or 10
        self.metrics = MetricsRecorder(CATALOG, config.metrics, config.resource_attributes)
        self.problems: list[str] = []

    def run(self) -> None:
        self._admin.poll(0)  # passes the client's log on
        cluster, wanted = self._admin.list_topics(timeout=self._seconds), Regex(self._config.topic_match)
        topics = {name: topic.partitions for name, topic in cluster.topics.items() if wanted.search(name)}
        scrapers = self._config.scrapers
        if "brokers" in scrapers:
            self.metrics.add("kafka.brokers", len(cluster.brokers))
        newest = self._offsets(topics, "latest") if {"topics", "consumers"} & set(scrapers) else {}
        if "topics" in scrapers:
            self._topics(topics, newest)
        if "consumers" in scrapers:
            self._groups(newest)

    def _results(self, futures: Mapping[Any, Any]) -> dict[Any, Any]:
        found = {}
        for key, future in futures.items():
            try:
                found[key] = future.result()
            except self._library.KafkaException as error:
                self.problems.append(f"{key}: {error}")
        return found

    def _offsets(self, topics: Mapping[str, Any], end: str) -> Offsets:
        spec = getattr(library("confluent_kafka.admin").OffsetSpec, end)()
        asked = {self._library.TopicPartition(name, number): spec for name in topics for number in topics[name]}
        futures = self._admin.list_offsets(asked, request_timeout=self._seconds) if asked else {}
        return {(place.topic, place.partition): one.offset for place, one in self._results(futures).items()}

    def _topics(self, topics: Mapping[str, Any], newest: Offsets) -> None:
        add = self.metrics.add
        for name, partitions in topics.items():
            add("kafka.topic.partitions", len(partitions), topic=name)
            for number, partition in partitions.items():
                add("kafka.partition.replicas", len(partition.replicas), topic=name, partition=number)
                add("kafka.partition.replicas_in_sync", len(partition.isrs), topic=name, partition=number)
        for end, offsets in (("current", newest), ("oldest", self._offsets(topics, "earliest"))):
            for (name, number), offset in offsets.items():
                add(f"kafka.partition.{end}_offset", offset, topic=name, partition=number)

    def _groups(self, newest: Offsets) -> None:
        admin, wanted = self._admin, Regex(self._config.group_match)
        listed = admin.list_consumer_groups(request_timeout=self._seconds).result()
        self.problems += map(str, listed.errors)
        names = [group.group_id for group in listed.valid if wanted.search(group.group_id)]
        described = admin.describe_consumer_groups(names, request_timeout=self._seconds) if names else {}
        for name, group in self._results(described).items():
            self.metrics.add("kafka.consumer_group.members", len(group.members), group=name)
            request = [self._library.ConsumerGroupTopicPartitions(name)]
            for one in self._results(
                admin.list_consumer_group_offsets(request, request_timeout=self._seconds)
            ).values():
                self._lag(name, one.topic_partitions, newest)

    def _lag(self, group: str, committed: list[Any], newest: Offsets) -> None:
        sums: dict[tuple[str, str], int] = {}
        for place in committed:
            end = newest.get((place.topic, place.partition))
            if end is None or place.offset < 0:
                continue
            for name, value in (("offset", place.offset), ("lag", max(end - place.offset, 0))):
                self.metrics.add(
                    f"kafka.consumer_group.{name}", value, group=group, topic=place.topic, partition=place.partition
                )
                sums[name, place.topic] = sums.get((name, place.topic), 0) + value
        for (name, topic), total in sums.items():
            self.metrics.add(f"kafka.consumer_group.{name}_sum", total, group=group, topic=topic)


class KafkaMetrics:
    """The ``kafka_metrics`` receiver. It connects at its first scrape."""

    def __init__(self, config: KafkaMetricsConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._admin_class = library("confluent_kafka.admin").AdminClient
        self._config = config
        self._settings = settings
        self._thread: ClientThread | None = None
        self._started = int(settings.clock.now() * 1e9)
        self.controller = Controller(config.schedule(), settings, next_[Signal.METRICS], self._scrape)

    async def start(self, host: Host) -> None:
        await self.controller.start(host)

    async def stop(self) -> None:
        await self.controller.stop()
        thread, self._thread = self._thread, None
        if thread is not None:
            await thread.close(lambda: thread.client.poll(0))

    async def _scrape(self) -> Payload:
        if self._thread is None:
            self._thread = ClientThread(self._admin_class, self._config.properties(), self._settings.logger)
        scrape, message = _Scrape(self._thread.client, self._config), MetricsData()
        await self._thread.run(scrape.run)
        if scrape.problems:
            self._settings.logger.warning("Error scraping metrics", extra={"error": "; ".join(scrape.problems[:5])})
        resource = {"kafka.cluster.alias": self._config.cluster_alias}
        now = int(self._settings.clock.now() * 1e9)
        await asyncio.to_thread(scrape.metrics.emit, message, now, self._started, resource)
        return Payload.of(Signal.METRICS, message)
