"""Configuration of the ``kafka`` receiver."""

from typing import Any, Final, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration, Signal
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.kafka.config import ClientConfig, milliseconds, with_signal_sections

Strategy = Literal["range", "roundrobin", "cooperative-sticky"]
_DISCOVERY_MILLISECONDS: Final = 10_000


class TopicsConfig(Config, frozen=True):
    """The topics of one signal, and the encoding of their records."""

    topics: list[str] = msgspec.field(default_factory=list)
    exclude_topics: list[str] = msgspec.field(default_factory=list)
    encoding: str = "otlp_proto"

    def __post_init__(self) -> None:
        if not self.topics or not all(self.topics):
            raise ValueError("topics must not be empty")
        if self.exclude_topics and not any(topic.startswith("^") for topic in self.topics):
            raise ValueError("exclude_topics is configured but none of the topics is a regex pattern (prefixed with ^)")
        if any("," in pattern or not pattern for pattern in self.exclude_topics):
            raise ValueError("a pattern of exclude_topics cannot be empty or contain a comma")


class AutoCommit(Config, frozen=True):
    """Whether offsets are committed at an interval, rather than after each batch of records."""

    enable: bool = True
    interval: Duration = Duration(1)


class MessageMarking(Config, frozen=True):
    """Which failed records count as consumed."""

    after: bool = False
    on_error: bool = False
    on_permanent_error: bool | None = None

    @property
    def skips_permanent_errors(self) -> bool:
        return not self.after or (self.on_error if self.on_permanent_error is None else self.on_permanent_error)


class HeaderExtraction(Config, frozen=True):
    """The headers of a record that become resource attributes."""

    extract_headers: bool = False
    headers: list[str] = msgspec.field(default_factory=list)


class PartitionProcessing(Config, frozen=True):
    """Whether each partition has a worker of its own."""

    independent: bool = False
    max_buffered_batches: int = 1

    def __post_init__(self) -> None:
        if self.independent:
            raise ValueError("'independent' is not supported; a refused record pauses only its partition in any case")


class KafkaReceiverConfig(ClientConfig, frozen=True):
    """Configuration of the ``kafka`` receiver."""

    traces: TopicsConfig = TopicsConfig(topics=["otlp_spans"])
    metrics: TopicsConfig = TopicsConfig(topics=["otlp_metrics"])
    logs: TopicsConfig = TopicsConfig(topics=["otlp_logs"])
    profiles: TopicsConfig = TopicsConfig(topics=["otlp_profiles"])
    group_id: str = "otel-collector"
    group_instance_id: str = ""
    initial_offset: Literal["latest", "earliest"] = "latest"
    session_timeout: Duration = Duration(10)
    heartbeat_interval: Duration = Duration(3)
    group_rebalance_strategy: Strategy | None = None
    group_rebalance_strategies: list[Strategy] = msgspec.field(default_factory=list)
    min_fetch_size: int = 1
    max_fetch_size: int = 1 << 20
    max_partition_fetch_size: int = 1 << 20
    max_fetch_wait: Duration = Duration(0.25)
    autocommit: AutoCommit = AutoCommit()
    message_marking: MessageMarking = MessageMarking()
    partition_processing: PartitionProcessing = PartitionProcessing()
    header_extraction: HeaderExtraction = HeaderExtraction()
    error_backoff: RetryConfig = RetryConfig(enabled=False, initial_interval=Duration(1))

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        return with_signal_sections(raw, "topics")

    def __post_init__(self) -> None:
        super().__post_init__()
        strategies = self.group_rebalance_strategies
        if self.group_rebalance_strategy and strategies:
            raise ValueError("group_rebalance_strategy and group_rebalance_strategies are mutually exclusive")
        if "cooperative-sticky" in strategies and len(strategies) > 1:
            raise ValueError("group_rebalance_strategies: cooperative-sticky cannot be combined with others")
        if self.max_fetch_size < self.min_fetch_size:
            raise ValueError("max_fetch_size cannot be less than min_fetch_size")

    def of(self, signal: Signal) -> TopicsConfig:
        found: TopicsConfig = getattr(self, signal)
        return found

    def consumer_properties(self, signal: Signal, *, is_alone: bool) -> dict[str, Any]:
        """Return librdkafka's properties for a signal's consumer. ``is_alone``: the receiver has no other signal."""
        strategies = self.group_rebalance_strategies or [self.group_rebalance_strategy or "cooperative-sticky"]
        found: dict[str, Any] = self.properties() | {
            "group.id": self.group_id,
            "auto.offset.reset": self.initial_offset,
            "session.timeout.ms": milliseconds(self.session_timeout),
            "max.poll.interval.ms": milliseconds(max(self.session_timeout, 300)),
            "heartbeat.interval.ms": milliseconds(self.heartbeat_interval),
            "partition.assignment.strategy": ",".join(strategies),
            "fetch.min.bytes": self.min_fetch_size,
            "fetch.max.bytes": max(self.max_fetch_size, 1000),
            "message.max.bytes": 1000,  # a producer's limit, which must not exceed the one above
            "max.partition.fetch.bytes": self.max_partition_fetch_size,
            "fetch.wait.max.ms": milliseconds(self.max_fetch_wait),
            "queued.max.messages.kbytes": 16 << 10,
            "fetch.queue.backoff.ms": 50,
            "enable.auto.offset.store": False,
            "enable.auto.commit": self.autocommit.enable,
            "auto.commit.interval.ms": milliseconds(self.autocommit.interval) or 1000,
        }
        # librdkafka notices a topic that is created later only at a refresh.
        refresh = "topic.metadata.refresh.interval.ms"
        found[refresh] = min(found[refresh], _DISCOVERY_MILLISECONDS)
        if self.group_instance_id:
            found["group.instance.id"] = self.group_instance_id if is_alone else f"{self.group_instance_id}-{signal}"
        if excluded := self.of(signal).exclude_topics:
            found["topic.blacklist"] = ",".join(excluded)
        return found
