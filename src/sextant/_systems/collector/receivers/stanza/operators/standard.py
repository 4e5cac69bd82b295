"""The standard parsers: JSON, regular expressions, CSV, key-value pairs and URIs."""

import json
import logging
from typing import Any, Final

import msgspec

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.expr.runtime import number
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.csv import csv_fields, split_quoted
from sextant._systems.collector.receivers.sanitize import sanitize_value
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.base import OperatorError
from sextant._systems.collector.receivers.stanza.operators.parser_config import (
    CsvParserConfig,
    JsonArrayParserConfig,
    JsonParserConfig,
    KeyValueParserConfig,
    ParserConfig,
    RegexParserConfig,
)
from sextant._systems.collector.receivers.stanza.operators.parsers import ParserOperator
from sextant._systems.collector.receivers.stanza.uri import parse_uri

_decode_json: Final = msgspec.json.Decoder().decode
_MAX_DEPTH: Final = 1000
"""Compiled functions have no recursion limit, and the parsers accept more levels than fit on the stack."""


def text_of(value: Any, what: str) -> str:
    """Return ``value`` if it is a string. ``what`` names the format being parsed, for the error message.

    Raises:
        OperatorError: the value is not a string.

    """
    if not isinstance(value, str):
        raise OperatorError(f"type {type(value).__name__} cannot be parsed as {what}")
    return value


def parse_json(text: str, *, keeps_ints: bool = False) -> Any:
    """Parse JSON. As in Go, all numbers become floats, except integers of 64 bits if ``keeps_ints``.

    Raises:
        ValueError: the text is not JSON.
        OverflowError: a number is beyond the range of floats.
        RecursionError: it is nested too deeply.

    """
    try:
        found = _decode_json(text)
    except (ValueError, msgspec.DecodeError) as error:
        if "\\u" not in text:
            raise ValueError(str(error)) from error
        # the standard library is slower, but takes lone surrogates; `number` refuses the texts NaN and Infinity
        return sanitize_value(_with_floats(json.loads(text, parse_constant=number), keeps_ints))
    return _with_floats(found, keeps_ints)


def _with_floats(value: Any, keeps_ints: bool, depth: int = 0) -> Any:
    """Return ``value`` with floats for its integers, or for only the too large ones, changing maps in place."""
    if depth > _MAX_DEPTH:
        raise RecursionError("the value is nested too deeply")
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(item, str) and (changed := _with_floats(item, keeps_ints, depth + 1)) is not item:
                value[key] = changed
    elif isinstance(value, list):
        return [_with_floats(item, keeps_ints, depth + 1) for item in value]
    elif type(value) is int and not (keeps_ints and -2 <= value >> 62 <= 1):  # that is, it fits 64 bits
        return float(value)
    return value


class JsonParser(ParserOperator):
    """The ``json_parser`` operator."""

    def __init__(self, config: JsonParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._keeps_ints = config.parse_ints

    def parse(self, value: Any) -> Any:
        try:
            found = parse_json(text_of(value, "JSON"), keeps_ints=self._keeps_ints)
        except (ValueError, RecursionError) as error:
            raise OperatorError(f"failed to parse JSON: {error}") from error
        if found is None:
            return {}
        if not isinstance(found, dict):
            raise OperatorError(f"failed to parse JSON: {type(found).__name__} is no object")
        return found


class RegexParser(ParserOperator):
    """The ``regex_parser`` operator, which extracts named groups."""

    def __init__(self, config: RegexParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._pattern = Regex(config.regex)

    def parse(self, value: Any) -> Any:
        found = self._pattern.named_groups(text_of(value, "regex"), "")
        if found is None:
            raise OperatorError("regex pattern does not match")
        return found


class CsvParser(ParserOperator):
    """The ``csv_parser`` operator."""

    def __init__(self, config: CsvParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._csv = config
        self._delimiter = config.delimiter or ","
        self._header = config.header
        self._names = config.header.split(config.header_delimiter or self._delimiter)

    def change(self, entry: Entry, now: int) -> Entry:
        if self._csv.header_attribute:
            header = entry.attributes.get(self._csv.header_attribute)
            if not isinstance(header, str):
                raise OperatorError(f"failed to read dynamic header attribute {self._csv.header_attribute}")
            if header != self._header:
                self._header, self._names = header, header.split(self._csv.header_delimiter or self._delimiter)
        return super().change(entry, now)

    def parse(self, value: Any) -> Any:
        config, text, names = self._csv, text_of(value, "csv"), self._names
        if "\n" in text and not config.ignore_quotes:
            text = text.replace("\r\n", "\n").strip("\n")
        try:
            fields = (
                text.split(self._delimiter)
                if config.ignore_quotes
                else csv_fields(text, self._delimiter, is_lazy=config.lazy_quotes)
            )
        except EvalError as error:
            raise OperatorError(str(error)) from error
        if len(fields) != len(names):
            raise OperatorError(f"wrong number of fields: expected {len(names)}, found {len(fields)}")
        return {name: fields[index] for index, name in enumerate(names)}


class KeyValueParser(ParserOperator):
    """The ``key_value_parser`` operator. Quoted values may contain delimiters."""

    def __init__(self, config: KeyValueParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._delimiters = config.delimiter, config.pair_delimiter or " "

    def parse(self, value: Any) -> Any:
        delimiter, pairs = self._delimiters
        text = text_of(value, "key value pairs")
        if not text:
            raise OperatorError("parse from field body is empty")
        found: dict[str, Any] = {}
        try:
            for pair in split_quoted(text, pairs):
                at = pair.find(delimiter)
                if at < 0:
                    raise OperatorError(f"expected '{pair}' to split by '{delimiter}' into two items, got 1")
                found[pair[:at].strip()] = pair[at + len(delimiter) :].strip()
        except EvalError as error:
            raise OperatorError(str(error)) from error
        return found


class UriParser(ParserOperator):
    """The ``uri_parser`` operator, for URIs and query strings."""

    def parse(self, value: Any) -> Any:
        try:
            return parse_uri(text_of(value, "URI"))
        except ValueError as error:
            raise OperatorError(f"failed to parse URI: {error}") from error


class JsonArrayParser(ParserOperator):
    """The ``json_array_parser`` operator. Objects in the array stay JSON text."""

    def __init__(self, config: JsonArrayParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._names = config.header.split(",") if config.header else []

    def parse(self, value: Any) -> Any:
        try:
            found = parse_json(text_of(value, "JSON array"), keeps_ints=True)
        except (ValueError, RecursionError) as error:
            raise OperatorError(f"failed to parse JSON array: {error}") from error
        if not isinstance(found, list):
            raise OperatorError(f"failed to parse JSON array: {type(found).__name__} is no array")
        found = [msgspec.json.encode(item).decode() if isinstance(item, dict) else item for item in found]
        if not self._names:
            return found
        if len(found) != len(self._names):
            raise OperatorError(f"wrong number of fields: expected {len(self._names)}, found {len(found)}")
        return dict(zip(self._names, found, strict=True))


PARSERS: Final = {
    "json_parser": (JsonParserConfig, JsonParser),
    "regex_parser": (RegexParserConfig, RegexParser),
    "csv_parser": (CsvParserConfig, CsvParser),
    "key_value_parser": (KeyValueParserConfig, KeyValueParser),
    "uri_parser": (ParserConfig, UriParser),
    "json_array_parser": (JsonArrayParserConfig, JsonArrayParser),
}
