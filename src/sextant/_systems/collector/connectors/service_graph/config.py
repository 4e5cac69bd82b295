"""Configuration of the ``service_graph`` connector."""

from typing import Final

import msgspec

from sextant._systems.collector.component import Config, Duration

DEFAULT_BOUNDS: Final = (0.002, 0.004, 0.006, 0.008, 0.01, 0.05, 0.1, 0.2, 0.4, 0.8, 1, 1.4, 2, 5, 10, 15)
_PEERS: Final = ("peer.service.name", "peer.service", "db.name", "db.namespace", "db.system", "db.system.name")


class Store(Config, frozen=True):
    """Limits of the store for spans that are waiting for their counterpart."""

    max_items: int = 1000
    ttl: Duration = Duration(2)


class ServiceGraphConfig(Config, frozen=True):
    """Configuration of the ``service_graph`` connector.

    A ``metrics_flush_interval`` of 0 emits metrics for every payload.
    """

    latency_histogram_buckets: list[Duration] | None = None
    exponential_histogram_max_size: int = 0
    dimensions: list[str] = msgspec.field(default_factory=list)
    store: Store = Store()
    cache_loop: Duration = Duration(60)
    store_expiration_loop: Duration = Duration(2)
    virtual_node_peer_attributes: list[str] = msgspec.field(default_factory=lambda: list(_PEERS))
    virtual_node_extra_label: bool = False
    metrics_flush_interval: Duration = Duration(60)
    database_name_attributes: list[str] = msgspec.field(default_factory=lambda: ["db.name", "db.namespace"])
    metrics_timestamp_offset: Duration = Duration(0)

    def __post_init__(self) -> None:
        if self.latency_histogram_buckets is None and self.exponential_histogram_max_size < 0:
            raise ValueError("`exponential_histogram_max_size` can not be negative")
        if self.latency_histogram_buckets is not None and self.exponential_histogram_max_size > 0:
            raise ValueError("use either `latency_histogram_buckets` or `exponential_histogram_max_size`")

    @property
    def bounds(self) -> list[float] | None:
        """The buckets' upper bounds in seconds; None for an exponential histogram."""
        if self.exponential_histogram_max_size:
            return None
        return [float(bound) for bound in self.latency_histogram_buckets or DEFAULT_BOUNDS]
