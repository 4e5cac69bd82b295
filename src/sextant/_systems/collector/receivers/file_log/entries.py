"""Turns the records of a log file into entries."""

import logging
from typing import Any

from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.receivers.file_log.reader import Record
from sextant._systems.collector.receivers.stanza.entry import Entry, copy_of
from sextant._systems.collector.receivers.stanza.expressions import Stamp


class EntryMaker:
    """Makes entries with the attributes and resource that the receiver is configured to add."""

    def __init__(self, config: FileLogConfig, logger: logging.Logger) -> None:
        self._has_number = config.include_file_record_number
        self._has_offset = config.include_file_record_offset
        self._stamp = Stamp(config.attributes, config.resource, logger)

    def of_records(self, records: list[Record], number: int, attributes: dict[str, Any], now: int) -> list[Entry]:
        """Return an entry for each record that is not empty. ``number`` records of the file came before them."""
        is_nested = any(isinstance(value, (dict, list)) for value in attributes.values())
        entries: list[Entry] = []
        for record in records:
            number += 1
            if not record.body:
                continue
            entry = Entry(record.body, copy_of(attributes) if is_nested else attributes.copy(), observed=now)
            if self._has_number:
                entry.attributes["log.file.record_number"] = number
            if self._has_offset:
                entry.attributes["log.file.record_offset"] = record.begin
            entries.append(entry)
        return self._stamp.apply(entries)
