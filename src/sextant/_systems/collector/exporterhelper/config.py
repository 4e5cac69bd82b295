"""The ``sending_queue`` and ``retry_on_failure`` settings shared by most exporters."""

from typing import Any, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration, Section

Sizer = Literal["requests", "items", "bytes"]


class PartitionConfig(Config, frozen=True):
    """The metadata keys that batches are partitioned by."""

    metadata_keys: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        check_keys(self.metadata_keys)


def check_keys(keys: list[str]) -> None:
    """Reject duplicates in ``metadata_keys``, ignoring case.

    Raises:
        ValueError: a key is listed twice.

    """
    seen: set[str] = set()
    for key in keys:
        if key.lower() in seen:
            raise ValueError(f'duplicate entry in metadata_keys: "{key.lower()}" (case-insensitive)')
        seen.add(key.lower())


class BatchConfig(Config, frozen=True):
    """Queue batching.

    A batch is sent at ``min_size`` or after ``flush_timeout``; a ``max_size`` of 0 means no limit.
    """

    flush_timeout: Duration = Duration(0.2)
    sizer: Literal["items", "bytes"] = "items"
    min_size: int = 8192
    max_size: int = 0
    partition: PartitionConfig = PartitionConfig()

    def __post_init__(self) -> None:
        if self.flush_timeout <= 0:
            raise ValueError(f"`flush_timeout` must be positive, found {self.flush_timeout}")
        if self.min_size < 0 or self.max_size < 0:
            name, value = ("min_size", self.min_size) if self.min_size < 0 else ("max_size", self.max_size)
            raise ValueError(f"`{name}` must be non-negative, found {value}")
        if 0 < self.max_size < self.min_size:
            raise ValueError(f"`max_size` ({self.max_size}) must be greater or equal to `min_size` ({self.min_size})")


class QueueConfig(Config, frozen=True):
    """``sending_queue``: its size and number of consumers. ``storage`` names an extension that makes it persistent."""

    enabled: bool = True
    wait_for_result: bool = False
    sizer: Sizer = "requests"
    queue_size: int = 1000
    block_on_overflow: bool = False
    storage: str | None = None
    num_consumers: int = 10
    batch: Section[BatchConfig] = None

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        """Rewrite the raw configuration before decoding, so that ``batch::sizer`` defaults to the queue's ``sizer``."""
        batch = raw.get("batch")
        if "sizer" in raw and isinstance(batch, dict) and "sizer" not in batch:
            return {**raw, "batch": {**batch, "sizer": raw["sizer"]}}
        return raw

    def __post_init__(self) -> None:
        if not self.enabled:
            return
        if self.num_consumers <= 0:
            raise ValueError("`num_consumers` must be positive")
        if self.queue_size <= 0:
            raise ValueError("`queue_size` must be positive")
        if self.storage is not None and self.wait_for_result:
            raise ValueError("`wait_for_result` is not supported with a persistent queue configured with `storage`")
        if self.batch is not None and self.batch.sizer == self.sizer and self.batch.min_size > self.queue_size:
            raise ValueError("`min_size` must be less than or equal to `queue_size`")


class RetryConfig(Config, frozen=True):
    """``retry_on_failure``: exponential backoff settings. A ``max_elapsed_time`` of 0 retries forever."""

    enabled: bool = True
    initial_interval: Duration = Duration(5)
    randomization_factor: float = 0.5
    multiplier: float = 1.5
    max_interval: Duration = Duration(30)
    max_elapsed_time: Duration = Duration(300)

    def __post_init__(self) -> None:
        if not self.enabled:
            return
        for name in ("initial_interval", "multiplier", "max_interval", "max_elapsed_time"):
            if getattr(self, name) < 0:
                raise ValueError(f"'{name}' must be non-negative")
        if not 0 <= self.randomization_factor <= 1:
            raise ValueError("'randomization_factor' must be within [0, 1]")
        if self.max_elapsed_time and self.max_elapsed_time < self.initial_interval:
            raise ValueError("'max_elapsed_time' must not be less than 'initial_interval'")
        if self.max_elapsed_time and self.max_elapsed_time < self.max_interval:
            raise ValueError("'max_elapsed_time' must not be less than 'max_interval'")


def check_timeout(seconds: float) -> None:
    """Validate an exporter's ``timeout``.

    Raises:
        ValueError: it is negative.

    """
    if seconds < 0:
        raise ValueError("'timeout' must be non-negative")
