"""Evaluates a search on all lines of its period, a block of the table at a time.

SQLite applies what it can test by itself, and returns each block as one row of concatenated columns. Regular
expressions are tested on those columns in bulk. A result is a mask: an integer with a byte, 0 or 1, for each line.
"""

import dataclasses
import re
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from itertools import compress
from operator import and_, or_
from typing import Final

import orjson
from msgspec.structs import replace

from sextant._systems.collector.exporters.explorer import conditions, syntax
from sextant._systems.collector.exporters.explorer.bulk_regex import SEPARATOR, BulkRegex
from sextant._systems.collector.exporters.explorer.conditions import LINES, SQL
from sextant._systems.collector.exporters.explorer.search import Condition, Search
from sextant._systems.collector.exporters.explorer.syntax import Junction, Match, Node, Not

_BLOCK_IDS: Final = 4096
_LEAST_BLOCK_LINES: Final = 256
"""Where eviction has left few lines, a block spans more IDs."""
_MAX_COLUMN_BYTES: Final = 4 << 20
"""The lines of a larger block are tested one by one, which costs little beside reading them."""
_NOT_COMPOSABLE: Final = re.compile(r"\\Q|\(\?P?<")
"""A quotation need not end, and the names of groups must differ."""

type _Mask = Callable[[Sequence[bytes], int], int]
"""Computes a mask from a block's columns and the mask of all its lines."""


def id_ranges(search: Search, count: int, output: sqlite3.Connection) -> list[range]:
    """Divide the IDs of the period's lines into at most ``count`` ranges of equal width, the newest first."""
    ends = "SELECT (SELECT min(id) FROM main.lines), (SELECT max(id) FROM main.lines)", ()
    period = "SELECT min(id), max(id) FROM main.lines WHERE time >= ? AND time <= ?", (search.since, search.until)
    first, last = output.execute(*(period if search.lookback else ends)).fetchone()
    if last is None:
        return []
    width = max((last - first) // count + 1, _BLOCK_IDS)
    return [range(max(stop - width, first), stop) for stop in range(last + 1, first, -width)]


class Scan:
    """A search of the ``lines`` that ``output`` shows. It selects what ``Search.lines`` does."""

    def __init__(self, search: Search, output: sqlite3.Connection) -> None:
        self._search, self._output = search, output
        self._columns: dict[SQL, int] = {}
        self._exact = search.lines().off_index()
        self._filter = replace(search, query="").lines().off_index()
        self._masks: list[_Mask] = []
        for node in _conjuncts(syntax.parse(search.query)):
            if necessary := self._necessary(node):
                self._filter = self._filter.also(necessary[0], *necessary[1])
            if _has_regex(node):
                self._masks.append(self._mask(node))

    def blocks(self, ids: range) -> Iterator[Condition]:
        """Yield the conditions that divide the lines with ``ids`` into blocks, the last stored first."""
        first, last = ids.start, ids.stop - 1
        edge = f"SELECT id FROM main.lines WHERE id <= ? ORDER BY id DESC LIMIT 1 OFFSET {_LEAST_BLOCK_LINES}"
        while last >= first:
            before = self._output.execute(edge, (last,)).fetchone()
            start = max(first, min(before[0], last - _BLOCK_IDS) + 1) if before else first
            yield Condition("id BETWEEN ? AND ?", (start, last))
            last = start - 1

    def select(self, key: str, block: Condition) -> list[int]:
        """Return the value of the integer expression ``key`` for each matching line of ``block``."""
        limit = self._output.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, _MAX_COLUMN_BYTES)
        try:
            keys, count, *columns = self._aggregate(key, list(self._columns), block, self._filter)
        except sqlite3.DataError:  # a column is too long
            self._output.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, limit)
            keys, count, *columns = self._aggregate(key, [], block, self._exact)
        finally:
            self._output.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, limit)
        if not count or not columns:
            return list(orjson.loads(keys))
        everything, columns = int.from_bytes(b"\1" * count), [column or b"" for column in columns]
        matching = reduce(and_, (mask(columns, everything) for mask in self._masks))
        return list(compress(orjson.loads(keys), matching.to_bytes(count))) if matching else []

    def _aggregate(self, key: str, columns: list[SQL], block: Condition, where: Condition) -> sqlite3.Row:
        selection = "".join(f", CAST({sql} AS BLOB)" for sql, _ in columns)
        query = f"SELECT json_group_array({key}), count(*){selection} FROM lines WHERE {block.sql} AND {where.sql}"
        values = (*(value for _, values in columns for value in values), *block.values, *where.values)
        row: sqlite3.Row = self._output.execute(query, values).fetchone()
        return row

    def _necessary(self, node: Node) -> SQL | None:
        """Return a condition that every matching line meets and SQLite tests by itself, or None."""
        match node:
            case _ if not _has_regex(node):
                return conditions.condition(node, LINES)
            case Junction(operator, operands):
                known = [sql for sql in map(self._necessary, operands) if sql]
                is_enough = len(known) == len(operands) or (known and operator == "AND")
                return conditions.joined(operator, known) if is_enough else None
            case Match() if (test := self._regex_test(node)) and test.necessary:
                return conditions.joined("OR", filter(None, [test.necessary, test.on_resource]))
        return None

    def _regex_test(self, match: Match) -> conditions.RegexTest | None:
        """Return a term's parts, without the test of the resource if no stream passes it."""
        test = conditions.regex_test(match, LINES)
        if test is None or test.on_resource is None:
            return test
        query = f"SELECT 1 FROM (SELECT id AS stream FROM streams) WHERE {test.on_resource[0]}"
        has_stream = self._output.execute(query, test.on_resource[1]).fetchone()
        return test if has_stream else dataclasses.replace(test, on_resource=None)

    def _mask(self, node: Node) -> _Mask:
        match node:
            case Not(operand) if _has_regex(node):
                inner = self._mask(operand)
                return lambda columns, everything: everything ^ inner(columns, everything)
            case Junction(operator, operands) if _has_regex(node):
                if operator == "AND":
                    return _combined(and_, [self._mask(operand) for operand in operands])
                return _combined(or_, [self._mask(operand) for operand in _merged(operands)])
            case Match() if test := self._regex_test(node):
                mask = self._regex_mask(test)
                return _combined(or_, [mask, self._sql_mask(test.on_resource)]) if test.on_resource else mask
        return self._sql_mask(conditions.condition(node, LINES))

    def _sql_mask(self, test: SQL) -> _Mask:
        index = self._column(f"group_concat(CASE WHEN {test[0]} THEN '1' ELSE '0' END, '')", test[1])
        return lambda columns, everything: int.from_bytes(columns[index]) & everything

    def _regex_mask(self, test: conditions.RegexTest) -> _Mask:
        (subject, values), regex = test.subject, BulkRegex(test.pattern)
        index = self._column(f"group_concat(coalesce({subject}, ''), x'{SEPARATOR.hex()}')", values)

        def mask(columns: Sequence[bytes], everything: int) -> int:
            return int.from_bytes(regex.search(columns[index], everything.bit_count()))

        if any(regex.search(b"", 1)):  # a missing value is not an empty one
            return _combined(and_, [mask, self._sql_mask((f"{subject} IS NOT NULL", values))])
        return mask

    def _column(self, sql: str, values: tuple[conditions.Value, ...]) -> int:
        return self._columns.setdefault((sql, values), len(self._columns))


def _combined(operator: Callable[[int, int], int], masks: list[_Mask]) -> _Mask:
    return lambda columns, everything: reduce(operator, (mask(columns, everything) for mask in masks))


def _merged(alternatives: Sequence[Node]) -> list[Node]:
    """Return the operands of an ``OR`` with those that search the text as one expression, which takes one pass."""
    patterns = {node: pattern for node in alternatives if (pattern := _as_pattern(node))}
    if not any(map(_has_regex, patterns)):
        return list(alternatives)
    return [Match("", "regex", "|".join(patterns.values())), *(node for node in alternatives if node not in patterns)]


def _as_pattern(node: Node) -> str | None:
    match node:
        case Match("", "regex", pattern) if not _NOT_COMPOSABLE.search(pattern):
            return f"(?:{pattern})"
        case Match("", "text", text) if text.isascii() and text.isprintable():  # LIKE folds only ASCII
            letters = (f"[{re.escape(character.lower() + character.upper())}]" for character in text)
            return f"(?-i:{''.join(letters)})"
    return None


def _conjuncts(node: Node | None) -> list[Node]:
    if isinstance(node, Junction) and node.operator == "AND":
        return [conjunct for operand in node.operands for conjunct in _conjuncts(operand)]
    return [node] if node else []


def _has_regex(node: Node) -> bool:
    """Whether a query tests a regular expression on each line."""
    match node:
        case Not(operand):
            return _has_regex(operand)
        case Junction(_, operands):
            return any(map(_has_regex, operands))
    return isinstance(node, Match) and conditions.regex_test(node, LINES) is not None
