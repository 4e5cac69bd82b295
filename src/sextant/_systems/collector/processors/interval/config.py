"""Configuration of the ``interval`` processor."""

from sextant._systems.collector.component import Config, Duration


class PassThrough(Config, frozen=True):
    """``pass_through``: the metric types that are forwarded at once instead of being aggregated."""

    gauge: bool = False
    summary: bool = False


class IntervalConfig(Config, frozen=True):
    """Configuration of the ``interval`` processor: how often the aggregated metrics are emitted."""

    interval: Duration = Duration(60)
    pass_through: PassThrough = PassThrough()

    def __post_init__(self) -> None:
        if self.interval <= 0:
            raise ValueError("invalid interval value")
