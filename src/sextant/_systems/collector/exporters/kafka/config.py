"""Configuration of the ``kafka`` exporter."""

from typing import Any, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration, Secret, Signal
from sextant._systems.collector.confmap.documents import plain
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig, check_timeout
from sextant._systems.collector.kafka.config import ClientConfig, milliseconds, with_signal_sections
from sextant._systems.collector.net.config import CompressionParams, with_header_map


class SignalConfig(Config, frozen=True):
    """The topic, key and encoding of one signal's records."""

    topic: str = ""
    encoding: str = "otlp_proto"
    topic_from_metadata_key: str = ""
    message_key_from_metadata_key: str = ""


class ProducerConfig(Config, frozen=True):
    """How records are batched and acknowledged."""

    max_message_bytes: int = 1_000_000
    max_broker_write_bytes: int = 100 << 20
    required_acks: int = 1
    compression: Literal["none", "gzip", "snappy", "lz4", "zstd"] = "none"
    compression_params: CompressionParams = CompressionParams()
    flush_max_messages: int = 10_000
    allow_auto_topic_creation: bool = True
    linger: Duration = Duration(0.01)

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        return {**raw, "required_acks": -1} if plain(raw.get("required_acks")) == "all" else raw

    def __post_init__(self) -> None:
        if self.required_acks not in (-1, 0, 1):
            raise ValueError(f"required_acks: expected 'all' (-1), 0, or 1; configured value is {self.required_acks}")
        if not 1000 <= self.max_message_bytes <= self.max_broker_write_bytes:
            raise ValueError("max_message_bytes must be between 1000 and max_broker_write_bytes")


class StickyKey(Config, frozen=True):
    """The hash that maps a record's key to a partition."""

    hasher: Literal["sarama_compat", "murmur2"] = "sarama_compat"


class Partitioner(Config, frozen=True):
    """The partitioner. Records without a key go to a random partition."""

    sticky_key: StickyKey = StickyKey()


class KafkaExporterConfig(ClientConfig, frozen=True):
    """Configuration of the ``kafka`` exporter."""

    timeout: Duration = Duration(5)
    sending_queue: QueueConfig | None = QueueConfig()
    retry_on_failure: RetryConfig = RetryConfig()
    producer: ProducerConfig = ProducerConfig()
    traces: SignalConfig = SignalConfig(topic="otlp_spans")
    metrics: SignalConfig = SignalConfig(topic="otlp_metrics")
    logs: SignalConfig = SignalConfig(topic="otlp_logs")
    profiles: SignalConfig = SignalConfig(topic="otlp_profiles")
    topic_from_attribute: str = ""
    include_metadata_keys: list[str] = msgspec.field(default_factory=list)
    record_headers: dict[str, Secret] = msgspec.field(default_factory=dict)
    record_partitioner: Partitioner = Partitioner()
    partition_traces_by_id: bool = False
    partition_metrics_by_resource_attributes: bool = False
    partition_logs_by_resource_attributes: bool = False
    partition_logs_by_trace_id: bool = False

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        return with_header_map(with_signal_sections(raw, "topic"), "record_headers")

    def __post_init__(self) -> None:
        super().__post_init__()
        check_timeout(self.timeout)
        if self.partition_logs_by_resource_attributes and self.partition_logs_by_trace_id:
            raise ValueError(
                "partition_logs_by_resource_attributes and partition_logs_by_trace_id cannot both be enabled"
            )
        wanted = list(self.include_metadata_keys)
        for signal in (*Signal, Signal.PROFILES):
            own = self.of(signal)
            if own.message_key_from_metadata_key and self.partitioning(signal):
                raise ValueError(
                    f"{signal}::message_key_from_metadata_key cannot be combined with partition_{signal}_*"
                )
            wanted += filter(None, (own.topic_from_metadata_key, own.message_key_from_metadata_key))
        queue = self.sending_queue
        if queue is not None and queue.enabled and queue.batch is not None:
            kept = {key.lower() for key in queue.batch.partition.metadata_keys}
            if lost := [key for key in wanted if key.lower() not in kept]:
                raise ValueError(f"sending_queue::batch::partition::metadata_keys must include {lost}")

    def of(self, signal: Signal) -> SignalConfig:
        found: SignalConfig = getattr(self, signal)
        return found

    def partitioning(self, signal: Signal) -> Literal["trace", "resource", ""]:
        """Return what a signal's records are split and keyed by."""
        if getattr(self, f"partition_{signal}_by_resource_attributes", False):
            return "resource"
        by_trace = {Signal.TRACES: self.partition_traces_by_id, Signal.LOGS: self.partition_logs_by_trace_id}
        return "trace" if by_trace.get(signal) else ""

    def properties(self) -> dict[str, Any]:
        producer, linger = self.producer, milliseconds(self.producer.linger)
        is_murmur = self.record_partitioner.sticky_key.hasher == "murmur2"
        return super().properties() | {
            "acks": producer.required_acks,
            "message.max.bytes": producer.max_message_bytes,
            "compression.type": producer.compression,
            "compression.level": min(producer.compression_params.level or -1, 12),
            "batch.num.messages": producer.flush_max_messages or 10_000,
            "linger.ms": linger,
            "allow.auto.create.topics": producer.allow_auto_topic_creation,
            "partitioner": "murmur2_random" if is_murmur else "fnv1a_random",
            # The client gives a record up when the attempt does, so that it is not sent beside its retry.
            "message.timeout.ms": max(milliseconds(self.timeout), linger + 1) if self.timeout else 0,
        }
