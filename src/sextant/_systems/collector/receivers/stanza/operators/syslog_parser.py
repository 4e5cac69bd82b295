"""The operator ``syslog_parser``."""

import logging
from typing import Any

from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.base import OperatorError
from sextant._systems.collector.receivers.stanza.operators.parser_config import SyslogParserConfig
from sextant._systems.collector.receivers.stanza.operators.parsers import ParserOperator
from sextant._systems.collector.receivers.stanza.operators.standard import text_of
from sextant._systems.collector.receivers.stanza.syslog import SyslogError, SyslogReader, severity_of


class SyslogParser(ParserOperator):
    """The ``syslog_parser`` operator, which also sets the entry's time and severity."""

    def __init__(self, config: SyslogParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        assert config.syslog is not None, "the configuration was prepared"
        if config.syslog.max_octets:
            raise ValueError("'max_octets' is not supported: the receiver's 'max_log_size' limits a message")
        self._syslog = SyslogReader(config.syslog.reader())
        self._trailer = config.syslog.trailer()
        self._now = self._time = 0
        self._level = 0, ""

    def change(self, entry: Entry, now: int) -> Entry:
        self._now = now
        entry = super().change(entry, now)
        if self._level[0]:
            entry.severity, entry.severity_text = self._level
        return entry

    def parse(self, value: Any) -> Any:
        try:
            parts, self._time = self._syslog.read(text_of(value, "syslog").removesuffix(self._trailer), self._now)
        except SyslogError as error:
            raise OperatorError(str(error)) from error
        self._level = severity_of(parts)
        parts.pop("severity", None)
        return parts

    def finish(self, entry: Entry, now: int) -> None:
        entry.time = self._time or entry.time
        super().finish(entry, now)
