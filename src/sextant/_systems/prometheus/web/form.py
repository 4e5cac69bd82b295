"""Parsing of API request parameters, from the URL query and the form body."""

import asyncio
import math
import re
from collections.abc import Sequence
from datetime import datetime
from functools import lru_cache
from typing import Final
from urllib.parse import parse_qsl, unquote_plus

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.model.durations import parse_duration
from sextant._shared.promlib.model.labels import Matcher
from sextant._shared.wire.http.messages import Request
from sextant._shared.wire.tolerance import multipart_fields
from sextant._systems.prometheus.promql import ParseError, parse_selector
from sextant._systems.prometheus.promql.syntax.parser import MAX_QUERY
from sextant._systems.prometheus.web.responses import ApiError, ErrorType, invalid

FIRST: Final = -9223309901257974
"""The earliest timestamp that a request may give, in milliseconds, and the default start of most time ranges."""
LAST: Final = 9223309901257974
LARGEST_FORM: Final = 10 << 20
_SHORT_FORM: Final = 16 << 10
"""Larger forms are decoded in a worker thread."""
_SHORT_SELECTORS: Final = 2000
_LARGEST_FIELD: Final = 3 << 20
"""Maximum size of a form field: that of the longest allowed query with every byte percent-encoded."""
_MOST_FIELDS: Final = 100_000
_FIRST_TEXT: Final = "-292273086-05-16T16:47:06Z"
_LAST_TEXT: Final = "+292277025-08-18T07:12:54.999999999Z"
_TIME: Final = re.compile(r"(\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):\d\d:\d\d)(?:[.,](\d+))?(Z|[+-]\d\d:\d\d)")
_NUMBER: Final = re.compile(r"[+-]?(\d[\d_]*+\.?\d*|\.\d+)([eE][+-]?\d+)?|[+-]?(inf|infinity)|nan", re.IGNORECASE)


class Form:
    """Request parameters by name. As in Go, URL query values follow a URL-encoded body, and precede a multipart one."""

    def __init__(self, pairs: Sequence[tuple[str, str]], **origin: str) -> None:
        self.origin = origin
        """The client's details, for the query log."""
        self._selectors: dict[str, tuple[Matcher, ...] | ParseError] = {}
        self._values: dict[str, list[str]] = {}
        for name, value in pairs:
            self._values.setdefault(name, []).append(value)

    @classmethod
    async def of(cls, request: Request) -> Form:
        """Parse the parameters of a request.

        Raises:
            ApiError: they are malformed.

        """
        texts = [request.raw_query]
        kind = request.headers.get("content-type").partition(";")[0].strip().lower()
        if request.method in ("POST", "PUT") and kind == "application/x-www-form-urlencoded":
            texts.insert(0, (await request.body(LARGEST_FORM)).decode("utf-8", "replace"))
        try:
            text = "&".join(texts)
            pairs = _pairs(text) if len(text) < _SHORT_FORM else await asyncio.to_thread(_pairs, text)
            if request.method in ("POST", "PUT") and kind == "multipart/form-data":
                body = await request.body(LARGEST_FORM)
                if body:
                    pairs += await asyncio.to_thread(multipart_fields, request.headers.get("content-type"), body)
        except ValueError as error:
            raise ApiError(ErrorType.BAD_DATA, f"error parsing form values: {error}") from error
        form = cls(pairs, clientIP=request.peer.address.rpartition(":")[0], method=request.method, path=request.path)
        selectors = [*form.texts("match[]"), *form.texts("match_target")]
        if (length := sum(map(len, selectors))) > MAX_QUERY:
            raise ApiError(ErrorType.BAD_DATA, f"selectors are too long: {length} characters, limit {MAX_QUERY}")
        if length >= _SHORT_SELECTORS:
            await asyncio.to_thread(form._parse_selectors, selectors)
        return form

    def selector(self, text: str) -> tuple[Matcher, ...]:
        """Parse a series selector of this request into matchers.

        For a long selector, the result of parsing it earlier in a worker thread is reused.

        Raises:
            ParseError: the selector is invalid.

        """
        found = self._selectors[text] if text in self._selectors else parse_selector(text)
        if isinstance(found, ParseError):
            raise found
        return found

    def _parse_selectors(self, texts: Sequence[str]) -> None:
        for text in texts:
            try:
                self._selectors[text] = parse_selector(text)
            except ParseError as error:
                self._selectors[text] = error

    def text(self, name: str, default: str = "") -> str:
        return self._values.get(name, [default])[0]

    def texts(self, name: str) -> list[str]:
        return self._values.get(name, [])

    def time(self, name: str, default: int | None = None) -> int:
        """Parse a time parameter into Unix milliseconds.

        Raises:
            ApiError: it is invalid, or missing without a default.

        """
        text = self.text(name)
        if not text and default is not None:
            return default
        found = parse_time(text)
        if found is None:
            words = f"cannot parse {quote(text)} to a valid timestamp"
            raise invalid(name, words if default is None else f"invalid time value for '{name}': {words}")
        return found

    def duration(self, name: str) -> int:
        """Parse a duration parameter, given as seconds or like ``1m30s``, into milliseconds.

        Raises:
            ApiError: it is invalid.

        """
        text = self.text(name)
        seconds = _number(text)
        if seconds is not None:
            if math.isnan(seconds) or not -(2**63) <= seconds * 1e9 < 2**63:
                raise invalid(name, f"cannot parse {quote(text)} to a valid duration. It overflows int64")
            return round(seconds * 1000)
        try:
            return parse_duration(text)
        except ValueError as error:
            raise invalid(name, f"cannot parse {quote(text)} to a valid duration") from error

    def limit(self, name: str = "limit") -> int:
        """Parse a result limit, where 0 means unlimited.

        Raises:
            ApiError: it is invalid.

        """
        text = self.text(name)
        if not text:
            return 0
        if not re.fullmatch(r"[+-]?\d{1,19}", text, re.ASCII):
            raise invalid(name, f"strconv.Atoi: parsing {quote(text)}: invalid syntax")
        if int(text) < 0:
            raise invalid(name, f"{name} must be non-negative")
        return int(text)

    def matchers(self, *, must_have_any: bool = False, names_parameter: bool = False) -> list[tuple[Matcher, ...]]:
        """Parse the ``match[]`` selectors into one set of matchers each.

        ``must_have_any`` requires at least one selector. ``names_parameter`` words errors as an invalid ``match[]``
        parameter.

        Raises:
            ApiError: a selector is invalid, or would match every series.

        """
        texts = self.texts("match[]")
        if not texts and must_have_any:
            raise ApiError(ErrorType.BAD_DATA, "no match[] parameter provided")
        try:
            found = [self.selector(text) for text in texts]
        except ParseError as error:
            raise (
                invalid("match[]", error) if names_parameter else ApiError(ErrorType.BAD_DATA, str(error))
            ) from error
        if any(all(matcher.matches("") for matcher in matchers) for matchers in found):
            text = "match[] must contain at least one non-empty matcher"
            raise invalid("match[]", text) if names_parameter else ApiError(ErrorType.BAD_DATA, text)
        return found


def _pairs(text: str) -> list[tuple[str, str]]:
    longest = max(text.split("&", _MOST_FIELDS), key=len)
    if len(longest) > _LARGEST_FIELD:
        raise ValueError(f"{quote(longest[:50].partition('=')[0])} has {len(longest)} bytes: limit {_LARGEST_FIELD}")
    if len(text) >= _SHORT_FORM:
        return parse_qsl(text, keep_blank_values=True, max_num_fields=_MOST_FIELDS)
    return [_pair(field) if "%" not in field else _known_pair(field) for field in text.split("&") if field]


def _pair(field: str) -> tuple[str, str]:
    name, _, value = field.partition("=")
    return unquote_plus(name), unquote_plus(value)


_known_pair: Final = lru_cache(maxsize=1024)(_pair)
"""Percent-decoding is slow, and dashboards repeat their queries."""


def parse_time(text: str) -> int | None:
    """Parse Unix seconds or an RFC 3339 time into Unix milliseconds. Return None if the text is neither."""
    seconds = _number(text)
    if seconds is not None and abs(seconds) * 1000 < 1 << 62:
        return round(seconds * 1000)
    if text in (_FIRST_TEXT, _LAST_TEXT, _LAST_TEXT.removeprefix("+")):
        return FIRST if text == _FIRST_TEXT else LAST
    match = _TIME.fullmatch(text)
    if match is None:
        return None
    try:
        moment = datetime.fromisoformat(match[1] + match[3].replace("Z", "+00:00"))
    except ValueError:
        return None
    return round(moment.timestamp()) * 1000 + int((match[2] or "0").ljust(3, "0")[:3])


def _number(text: str) -> float | None:
    if text.isdecimal():
        return float(text)
    return float(text) if _NUMBER.fullmatch(text) and not re.search(r"_(?!\d)", text) else None
