"""Configuration of the ``interval`` processor."""

from sextant.telemetry.component import Config, Duration


class PassThrough(Config, frozen=True):
    """Types that are passed on as they come."""

    gauge: bool = False
    summary: bool = False


class IntervalConfig(Config, frozen=True):
    """How often metrics are sent on."""

    interval: Duration = Duration(60)
    pass_through: PassThrough = PassThrough()

    def __post_init__(self) -> None:
        if self.interval <= 0:
            raise ValueError("invalid interval value")
