"""Configuration of the ``batch`` processor."""

import msgspec

from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.exporterhelper.config import check_keys


class BatchConfig(Config, frozen=True):
    """Configuration of the ``batch`` processor.

    Sizes count items. A ``send_batch_max_size`` of 0 means no limit, and a ``timeout`` of 0 sends at once.
    """

    timeout: Duration = Duration(0.2)
    send_batch_size: int = 8192
    send_batch_max_size: int = 0
    metadata_keys: list[str] = msgspec.field(default_factory=list)
    metadata_cardinality_limit: int = 1000

    def __post_init__(self) -> None:
        if min(self.send_batch_size, self.send_batch_max_size, self.metadata_cardinality_limit) < 0:
            raise ValueError("sizes must be greater or equal to 0")
        if 0 < self.send_batch_max_size < self.send_batch_size:
            raise ValueError("send_batch_max_size must be greater or equal to send_batch_size")
        check_keys(self.metadata_keys)
        if self.timeout < 0:
            raise ValueError("timeout must be greater or equal to 0")
