"""The standalone ``time_parser``, ``severity_parser``, ``trace_parser`` and ``scope_name_parser`` operators."""

import logging
from collections.abc import Mapping
from typing import Any

from sextant.telemetry.receivers.stanza.entry import Entry
from sextant.telemetry.receivers.stanza.operators.base import Operator, OperatorConfig
from sextant.telemetry.receivers.stanza.operators.parsers import (
    FieldBlock,
    TimeBlock,
    TraceBlock,
    parse_scope,
    parse_time,
    parse_trace,
)
from sextant.telemetry.receivers.stanza.operators.severity import SeverityBlock, SeverityReader

_COMMON = ("type", "id", "output", "on_error", "if")


class BlockConfig(OperatorConfig, frozen=True):
    """Configuration of an operator that consists of one parser block, whose keys are inlined."""

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Move the inlined parser keys into ``block``, leaving the common operator keys at the top level."""
        common = super().prepared({key: value for key, value in raw.items() if key in _COMMON})
        return {**common, "block": {key: value for key, value in raw.items() if key not in _COMMON}}


class TimeParserConfig(BlockConfig, frozen=True):
    """Configuration of ``time_parser``, with the keys of a parser's ``timestamp`` block."""

    block: TimeBlock | None = None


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


class SeverityParserConfig(BlockConfig, frozen=True):
    """Configuration of ``severity_parser``, with the keys of a parser's ``severity`` block."""

    block: SeverityBlock | None = None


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


class TraceParserConfig(BlockConfig, frozen=True):
    """Configuration of ``trace_parser``, with the keys of a parser's ``trace`` block."""

    block: TraceBlock = TraceBlock()


class TraceParser(Operator):
    """The ``trace_parser`` operator, which sets an entry's trace context from fields."""

    def __init__(self, config: TraceParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._block = config.block

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        parse_trace(self._block, entry)
        return entry


class ScopeNameParserConfig(BlockConfig, frozen=True):
    """Configuration of ``scope_name_parser``, with the keys of a parser's ``scope_name`` block."""

    block: FieldBlock = FieldBlock()


class ScopeNameParser(Operator):
    """The ``scope_name_parser`` operator, which sets an entry's scope name from a field."""

    def __init__(self, config: ScopeNameParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._block = config.block

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        parse_scope(self._block, entry)
        return entry
