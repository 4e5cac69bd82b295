"""The standalone ``time_parser``, ``severity_parser``, ``trace_parser`` and ``scope_name_parser`` operators."""

import logging

from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.base import Operator
from sextant._systems.collector.receivers.stanza.operators.parser_config import (
    ScopeNameParserConfig,
    SeverityParserConfig,
    TimeParserConfig,
    TraceParserConfig,
)
from sextant._systems.collector.receivers.stanza.operators.parsers import (
    SeverityReader,
    parse_scope,
    parse_time,
    parse_trace,
)


class TimeParser(Operator):
    """The ``time_parser`` operator, which sets an entry's timestamp from a field."""

    def __init__(self, config: TimeParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        assert config.block is not None, "the configuration was prepared"
        self._block = config.block
        self._read = config.block.reader()

    def change(self, entry: Entry, now: int) -> Entry:
        parse_time(self._block, self._read, entry, now)
        return entry


class SeverityParser(Operator):
    """The ``severity_parser`` operator, which sets an entry's severity from a field."""

    def __init__(self, config: SeverityParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        assert config.block is not None, "the configuration was prepared"
        self._reader = SeverityReader(config.block)

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        self._reader.apply(entry)
        return entry


class TraceParser(Operator):
    """The ``trace_parser`` operator, which sets an entry's trace context from fields."""

    def __init__(self, config: TraceParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._block = config.block

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        parse_trace(self._block, entry)
        return entry


class ScopeNameParser(Operator):
    """The ``scope_name_parser`` operator, which sets an entry's scope name from a field."""

    def __init__(self, config: ScopeNameParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._block = config.block

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        parse_scope(self._block, entry)
        return entry
