"""Configuration of the ``groupbyattrs`` processor."""

import msgspec

from sextant._systems.collector.component import Config


class GroupByAttrsConfig(Config, frozen=True):
    """The attribute keys to group by. Without keys, identical resources are still merged."""

    keys: list[str] = msgspec.field(default_factory=list)
