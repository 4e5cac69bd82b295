"""Configuration of the ``prometheus_remote_write`` exporter."""

from typing import Any, Final, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.exporterhelper.config import RetryConfig, check_timeout
from sextant._systems.collector.exporters.prometheus.naming import ResourceLabels, Strategy, chosen_labels
from sextant._systems.collector.net.config import Compression, HTTPClientConfig

V1: Final = "prometheus.WriteRequest"
V2: Final = "io.prometheus.write.v2.Request"
_RESERVED: Final = frozenset(("content-encoding", "content-type", "user-agent", "x-prometheus-remote-write-version"))
_DEFAULT_BATCH_BYTES: Final = 3_000_000


class RemoteClientConfig(HTTPClientConfig, frozen=True):
    """``http``: the HTTP client settings of the remote write exporter."""

    compression: Compression = ""
    timeout: Duration = Duration(5)


class RemoteWriteQueue(Config, frozen=True):
    """``remote_write_queue``: the exporter's sending queue."""

    enabled: bool = True
    queue_size: int = 10_000
    num_consumers: int = 5


class TargetInfo(Config, frozen=True):
    """Whether ``target_info`` is written."""

    enabled: bool = True


class PrometheusRemoteWriteConfig(RemoteClientConfig, frozen=True):
    """Configuration of the remote write exporter. HTTP client keys in ``http`` take precedence over top-level ones."""

    retry_on_failure: RetryConfig = RetryConfig(initial_interval=Duration(0.05))
    namespace: str = ""
    remote_write_queue: RemoteWriteQueue = RemoteWriteQueue()
    external_labels: dict[str, str] = msgspec.field(default_factory=dict)
    http: Section[RemoteClientConfig] = None
    max_batch_size_bytes: int = _DEFAULT_BATCH_BYTES
    max_batch_request_parallelism: int | None = None
    resource_to_telemetry_conversion: ResourceLabels = ResourceLabels()
    resource_constant_labels: ResourceLabels = ResourceLabels()
    wal: dict[str, Any] | None = None
    target_info: TargetInfo = TargetInfo()
    disable_scope_info: bool = False
    add_metric_suffixes: bool = True
    translation_strategy: Strategy = ""
    send_metadata: bool = False
    protobuf_message: Literal["prometheus.WriteRequest", "io.prometheus.write.v2.Request"] = V1
    include_metadata_keys: list[str] = msgspec.field(default_factory=list)
    convert_explicit_histograms_to_nhcb: bool = False
    keep_classic_histograms: bool = False

    def __post_init__(self) -> None:
        check_timeout(self.timeout)
        _ = self.resource_labels
        self._check_numbers()
        if self.client.compression not in ("", "snappy"):
            raise ValueError("compression type must be snappy")
        if self.protobuf_message == V1 and self.translation_strategy in ("NoUTF8EscapingWithSuffixes", "NoTranslation"):
            raise ValueError(
                f"translation strategy {self.translation_strategy} requires Prometheus Remote Write 2.0 (UTF-8 support)"
            )
        for key in self.include_metadata_keys:
            if key.lower() in _RESERVED:
                raise ValueError(f'include_metadata_keys entry "{key}" collides with a reserved remote write header')
        if not all(name and value for name, value in self.external_labels.items()):
            raise ValueError("prometheus remote write: external labels configuration contains an empty key or value")
        if self.wal is not None:
            raise ValueError("'wal' is not supported")

    def _check_numbers(self) -> None:
        if self.max_batch_request_parallelism is not None and self.max_batch_request_parallelism < 1:
            raise ValueError("max_batch_request_parallelism can't be set to below 1")
        if self.remote_write_queue.queue_size < 0:
            raise ValueError("remote write queue size can't be negative")
        if self.remote_write_queue.enabled and not self.remote_write_queue.queue_size:
            raise ValueError("a 0 size queue will drop all the data")
        if self.remote_write_queue.num_consumers < 0:
            raise ValueError("remote write consumer number can't be negative")
        if self.max_batch_size_bytes < 0:
            raise ValueError("max_batch_size_bytes must be greater than 0")

    @property
    def client(self) -> RemoteClientConfig:
        """The effective HTTP client settings."""
        return self if self.http is None else self.http

    @property
    def attempt_seconds(self) -> float:
        """The timeout of one remote write attempt, in seconds; 0 means none."""
        times = [timeout for timeout in (self.timeout, self.client.timeout) if timeout > 0]
        if self.http is not None and self.timeout == RemoteClientConfig().timeout:
            return self.http.timeout
        return min(times, default=0.0)

    @property
    def batch_bytes(self) -> int:
        return self.max_batch_size_bytes or _DEFAULT_BATCH_BYTES

    @property
    def parallelism(self) -> int:
        """How many requests of one payload are sent at once."""
        return self.max_batch_request_parallelism or max(1, self.remote_write_queue.num_consumers)

    @property
    def resource_labels(self) -> ResourceLabels:
        """The setting in effect for which resource attributes become series labels."""
        return chosen_labels(self.resource_to_telemetry_conversion, self.resource_constant_labels)

    @property
    def strategy(self) -> Strategy:
        """The translation strategy for metric and label names."""
        if self.translation_strategy:
            return self.translation_strategy
        return "UnderscoreEscapingWithSuffixes" if self.add_metric_suffixes else "UnderscoreEscapingWithoutSuffixes"
