"""Configuration of the ``log_dedup`` processor."""

import re

import msgspec

from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.exporterhelper.config import check_keys
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.zones import zone_named


class LogDedupConfig(Config, frozen=True):
    """Which records are deduplicated, over what interval, and by which fields."""

    interval: Duration = Duration(10)
    conditions: list[str] = msgspec.field(default_factory=list)
    log_count_attribute: str = "log_count"
    timezone: str = "UTC"
    include_fields: list[str] = msgspec.field(default_factory=list)
    exclude_fields: list[str] = msgspec.field(default_factory=list)
    metadata_keys: list[str] = msgspec.field(default_factory=list)
    metadata_cardinality_limit: int = 0

    def __post_init__(self) -> None:
        check_keys(self.metadata_keys)
        if self.interval <= 0:
            raise ValueError("interval must be greater than 0")
        if not self.log_count_attribute:
            raise ValueError("log_count_attribute must be set")
        if self.include_fields and self.exclude_fields:
            raise ValueError("cannot define both exclude_fields and include_fields")
        for field in (*self.include_fields, *self.exclude_fields):
            if field == "body" or path_of(field)[0] not in ("body", "attributes"):
                raise ValueError(f'the field "{field}" must be "attributes", or lie below "body" or "attributes"')
        try:
            zone_named(self.timezone)
        except EvalError as error:
            raise ValueError(f"timezone is invalid: {error}") from error


def path_of(field: str) -> list[str]:
    """Split a field at the dots that no backslash precedes."""
    return [key.replace("\\.", ".") for key in re.split(r"(?<!\\)\.", field)]
