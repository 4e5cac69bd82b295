"""The standard parsers: JSON, regular expressions, CSV, key-value pairs and URIs."""

import json
import logging
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from sextant.foundation.regex import PatternError, Regex
from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.functions.csv import csv_fields, split_quoted
from sextant.telemetry.receivers.stanza.entry import Entry
from sextant.telemetry.receivers.stanza.operators.base import OperatorError
from sextant.telemetry.receivers.stanza.operators.parsers import ParserConfig, ParserOperator


def text_of(value: Any, what: str) -> str:
    """Return ``value`` if it is a string. ``what`` names the format being parsed, for the error message.

    Raises:
        OperatorError: the value is not a string.

    """
    if not isinstance(value, str):
        raise OperatorError(f"type {type(value).__name__} cannot be parsed as {what}")
    return value


class JsonParserConfig(ParserConfig, frozen=True):
    """Configuration of ``json_parser``. All numbers become floats unless ``parse_ints`` is true."""

    parse_ints: bool = False


class JsonParser(ParserOperator):
    """The ``json_parser`` operator."""

    def __init__(self, config: JsonParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._number = int if config.parse_ints else float

    def parse(self, value: Any) -> Any:
        try:
            found = json.loads(text_of(value, "JSON"), parse_int=self._number)
        except (ValueError, RecursionError) as error:
            raise OperatorError(f"failed to parse JSON: {error}") from error
        if not isinstance(found, dict):
            raise OperatorError(f"failed to parse JSON: {type(found).__name__} is no object")
        return found


class RegexParserConfig(ParserConfig, frozen=True):
    """Configuration of ``regex_parser``. The pattern must have named groups."""

    regex: str = ""
    cache: dict[str, int] | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.regex:
            raise ValueError("missing required field 'regex'")
        try:
            names = Regex(self.regex).group_names
        except PatternError as error:
            raise ValueError(f"compiling regex: {error}") from error
        if not any(names):
            raise ValueError(
                "no named capture groups in regex pattern: use named capture groups like '^(?P<my_key>.*)$'"
            )


class RegexParser(ParserOperator):
    """The ``regex_parser`` operator, which extracts named groups."""

    def __init__(self, config: RegexParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._pattern = Regex(config.regex)

    def parse(self, value: Any) -> Any:
        found = self._pattern.named_groups(text_of(value, "regex"))
        if found is None:
            raise OperatorError("regex pattern does not match")
        return {name: group or "" for name, group in found.items()}


class CsvParserConfig(ParserConfig, frozen=True):
    """Configuration of ``csv_parser``. The column names are given directly, or read from an attribute."""

    header: str = ""
    header_attribute: str = ""
    delimiter: str = ","
    header_delimiter: str = ""
    lazy_quotes: bool = False
    ignore_quotes: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        if bool(self.header) == bool(self.header_attribute):
            problem = "only one of" if self.header else "missing required field, one of"
            raise ValueError(f"{problem} `header` or `header_attribute` must be set")
        if self.lazy_quotes and self.ignore_quotes:
            raise ValueError("only one of 'ignore_quotes' or 'lazy_quotes' can be true")
        for name in ("delimiter", "header_delimiter"):
            value = getattr(self, name)
            if value and (len(value) != 1 or value in "\r\n"):
                raise ValueError(f"invalid '{name}': '{value}'")


class CsvParser(ParserOperator):
    """The ``csv_parser`` operator."""

    def __init__(self, config: CsvParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._csv = config
        self._header = config.header

    def change(self, entry: Entry, now: int) -> Entry:
        if self._csv.header_attribute:
            header = entry.attributes.get(self._csv.header_attribute)
            if not isinstance(header, str):
                raise OperatorError(f"failed to read dynamic header attribute {self._csv.header_attribute}")
            self._header = header
        return super().change(entry, now)

    def parse(self, value: Any) -> Any:
        config, text = self._csv, text_of(value, "csv")
        names = self._header.split(config.header_delimiter or config.delimiter)
        try:
            fields = (
                text.split(config.delimiter)
                if config.ignore_quotes
                else csv_fields(text, config.delimiter, is_lazy=config.lazy_quotes)
            )
        except EvalError as error:
            raise OperatorError(str(error)) from error
        if len(fields) != len(names):
            raise OperatorError(f"wrong number of fields: expected {len(names)}, found {len(fields)}")
        return dict(zip(names, fields, strict=True))


class KeyValueParserConfig(ParserConfig, frozen=True):
    """Configuration of ``key_value_parser``. Pairs are separated by spaces unless ``pair_delimiter`` is set."""

    delimiter: str = "="
    pair_delimiter: str = ""

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.delimiter:
            raise ValueError("delimiter is a required parameter")
        if self.delimiter == (self.pair_delimiter or " "):
            raise ValueError("delimiter and pair_delimiter cannot be the same value")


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
                if not pair.strip():
                    continue
                key, sign, rest = pair.partition(delimiter)
                if not sign:
                    raise OperatorError(f"expected '{pair}' to split by '{delimiter}' into two items, got 1")
                found[key.strip().strip("\"'")] = rest.strip().strip("\"'")
        except EvalError as error:
            raise OperatorError(str(error)) from error
        return found


class UriParser(ParserOperator):
    """The ``uri_parser`` operator, for URIs and query strings."""

    def parse(self, value: Any) -> Any:
        text = text_of(value, "URI")
        if text.startswith("?"):
            return {"query": parse_qs(text[1:], keep_blank_values=True)}
        try:
            parts = urlsplit(text)
            port = parts.port
        except ValueError as error:
            raise OperatorError(f"failed to parse URI: {error}") from error
        if not parts.scheme and not text.startswith("/"):
            raise OperatorError(f'parse "{text}": invalid URI for request')
        found = {
            "scheme": parts.scheme,
            "user": parts.username or "",
            "host": parts.hostname or "",
            "port": "" if port is None else str(port),
            "path": parts.path,
            "query": parse_qs(parts.query, keep_blank_values=True) if parts.query else "",
        }
        return {key: part for key, part in found.items() if part}


class JsonArrayParserConfig(ParserConfig, frozen=True):
    """Configuration of ``json_array_parser``. An optional ``header`` gives names to the array's elements."""

    header: str = ""


class JsonArrayParser(ParserOperator):
    """The ``json_array_parser`` operator."""

    def __init__(self, config: JsonArrayParserConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._names = config.header.split(",") if config.header else []

    def parse(self, value: Any) -> Any:
        try:
            found = json.loads(text_of(value, "JSON array"), parse_int=float)
        except (ValueError, RecursionError) as error:
            raise OperatorError(f"failed to parse JSON array: {error}") from error
        if not isinstance(found, list):
            raise OperatorError(f"failed to parse JSON array: {type(found).__name__} is no array")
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
