"""Parses lines of Graphite's plaintext protocol: ``path value timestamp``."""

import re
from decimal import Decimal
from typing import Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.pdata.builders import MetricsBuilder
from sextant._systems.collector.receivers.carbon.config import RulesConfig

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,19}")
_TIMESTAMP: Final = re.compile(r"[0-9]{1,10}(?:\.[0-9]*)?")


class LineParser:
    """Turns lines into data points. A path that matches no rule is read as ``name;tag=value;...``."""

    def __init__(self, config: RulesConfig) -> None:
        self._rules = [(Regex(rule.regexp), rule) for rule in config.rules]
        self._separator = config.name_separator

    def add(self, line: str, batch: MetricsBuilder) -> None:
        """Add a line's point to ``batch``. With the timestamp -1 it has the batch's time, as in Graphite.

        Raises:
            ValueError: the line is malformed; ``batch`` is unchanged.

        """
        fields = line.split()
        if len(fields) != 3:
            raise ValueError("it is not 'path value timestamp'")
        path, number, timestamp = fields
        if timestamp != "-1" and not _TIMESTAMP.fullmatch(timestamp):
            raise ValueError("the timestamp is not in Unix seconds")
        value = int(number) if _INTEGER.fullmatch(number) and -(1 << 63) <= int(number) < 1 << 63 else float(number)
        name, attributes, is_cumulative = self._by_rules(path) or (*_tagged(path), False)
        if is_cumulative:
            point = batch.sum(name, value, start=0, attributes=attributes)
        else:
            point = batch.gauge(name, value, attributes=attributes)
        if timestamp != "-1":
            point.message.time_unix_nano = int(Decimal(timestamp).scaleb(9))

    def _by_rules(self, path: str) -> tuple[str, dict[str, str], bool] | None:
        for pattern, rule in self._rules:
            groups = pattern.named_groups(path)
            if groups is not None:
                parts = [groups[key] or "" for key in sorted(groups) if key.startswith("name_")]
                keys = {key.removeprefix("key_"): text or "" for key, text in groups.items() if key.startswith("key_")}
                name = self._separator.join([rule.name_prefix, *parts])
                return name or path, keys | rule.labels, rule.type == "cumulative"
        return None


def _tagged(path: str) -> tuple[str, dict[str, str]]:
    name, _, tags = path.partition(";")
    pairs = [tag.partition("=") for tag in tags.split(";")] if tags else []
    if not name or not all(key and equals for key, equals, _ in pairs):
        raise ValueError("the path is not 'name;tag=value;...'")
    return name, {key: value for key, _, value in pairs}
