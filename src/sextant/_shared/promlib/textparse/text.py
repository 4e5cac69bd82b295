"""The parser for the Prometheus text format and OpenMetrics."""

import re
from collections.abc import Generator
from contextlib import suppress
from itertools import compress, repeat
from operator import is_
from typing import Final

import numpy as np

from sextant._shared.promlib.columns.columns import ExemplarColumns
from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._shared.promlib.textparse.classic import Entry, Grouper, Grouping
from sextant._shared.promlib.textparse.columns import (
    Admission,
    AdmitAll,
    ExpositionError,
    Reading,
    SampleLimitError,
    max_entries,
)
from sextant._shared.promlib.textparse.dialects import Dialect, ends_in_quotes, escape_line_breaks
from sextant._shared.promlib.textparse.exemplars import read_exemplars
from sextant._shared.promlib.textparse.label_floats import with_plain_bounds
from sextant._shared.promlib.textparse.layout import Layout, Samples
from sextant._shared.promlib.textparse.line_cache import LineMatcher, Lines, Mask, Piece, join, pieces, value_places
from sextant._shared.promlib.textparse.numbers import Numbers, read_numbers
from sextant._shared.promlib.textparse.series_parser import parse_series, shown, unescape
from sextant._shared.promlib.textparse.type_labels import with_type_labels

LINES_BETWEEN_PAUSES: Final = 500
"""Uncached lines parsed between yields to the event loop."""
_REMARK: Final = re.compile(rb"\n(?=[ \t\r]*[#\n])")
_LIKELY_HEAD: Final = re.compile(rb"(?:(.*\} |[^ \n]*+ )[^ \t{\n])?.*\n")
"""Matches any line, and guesses the text before its value. A guess that is in the scrape cache is right."""
_LIKELY_HEAD_BEFORE_EXEMPLAR: Final = re.compile(rb"(?:([^#\n]*\} |[^ \n]*+ )[^ \t{\n])?.*\n")
"""A slower guess that is not misled by the braces of an exemplar."""
_UNKNOWN: Final[Labels] = (("", ""),)
"""Stands for the entry of a line that is not in the scrape cache."""


class _LineBreakError(ExpositionError):
    """A line ends inside a label value."""


def _samples_in(content: bytes) -> int:
    """Count the lines that have samples."""
    return content.count(b"\n") - sum(1 for _ in _REMARK.finditer(b"\n" + content))


class TextReader:
    """Parses one target's successive scrape responses in the Prometheus text format or OpenMetrics.

    ``admit`` relabels or drops each series. ``keeps_all`` promises that it drops none, so ``sample_limit`` (0 means no
    limit) can be enforced before parsing.
    """

    _lines: Lines[Entry]
    _layout: Layout
    _known: dict[bytes, Entry]
    """The scrape cache: the relabeling result for each series, keyed by the line's text before its value."""
    _same: dict[Labels, Labels]
    _families: dict[str, Metadata]
    _types: dict[str, str]
    """The declared type of each metric family."""

    def __init__(
        self,
        dialect: Dialect,
        admit: Admission | None = None,
        *,
        grouping: Grouping | None = None,
        sample_limit: int = 0,
        keeps_all: bool = False,
    ) -> None:
        self._dialect = dialect
        self._admit: Admission = admit or AdmitAll()
        self._limit = sample_limit
        chosen = self._grouping = grouping or Grouping()
        self._has_type_labels = chosen.type_labels
        self._is_countable = keeps_all and sample_limit > 0 and not chosen.is_needed
        """Whether the number of kept samples can be computed from the number of lines."""
        self._grouper = Grouper(chosen, self._admit_once) if chosen.is_needed else None
        self._layout = Layout.of([], Samples(), is_grouped=False)
        self._has_line_breaks = False
        """Whether the target has sent a raw line break in a label value. Its responses then need an extra pass."""
        self._forget()

    def reading(self, body: bytes) -> Reading:
        """Parse a text scrape response incrementally, yielding regularly so that the event loop can run."""
        if not self._has_line_breaks:
            try:
                return (yield from self._read_content(self._dialect.content(body)))
            except _LineBreakError:
                self._has_line_breaks = True
                self._forget()  # so that the metadata read so far is reported
        return (yield from self._read_content(self._dialect.content(escape_line_breaks(body))))

    def _read_content(self, content: bytes) -> Reading:
        samples = Samples()
        follower = LineMatcher(self._lines)
        reading: Piece | None = None
        kept = 0
        try:
            for piece in pieces(content):
                reading, kept = piece, follower.admitted
                places = self._lines.values_in(piece, follower.line)
                if places is None:
                    if not follower.read:
                        self._check_size(content)
                    lines = yield from self._read_lines(piece, samples)
                    places = value_places(piece, lines.lengths, lines.are_samples)
                    follower.take(lines)
                    self._check_limit(follower.admitted, content)
                else:
                    follower.follow(len(piece))
                self._read_values(piece, places, samples)
                yield
            if follower.has_changed:
                self._lines = follower.lines()
                self._layout = Layout.of(self._lines.entries, samples, is_grouped=self._grouper is not None)
                if len(self._known) > 2 * len(self._lines.entries) + 1000:
                    self._evict()
            self._check_limit(self._layout.kept, content)
            return self._layout.columns(samples, self._grouping)
        except ExpositionError as error:
            if reading is not None and not isinstance(error, SampleLimitError | _LineBreakError):
                entries = self._entries_before_fault(reading)
                error.scraped = samples.count + len(entries)
                error.kept = kept + sum(entry is not None for entry in entries)
            raise
        finally:
            if max(len(self._known), len(self._families)) > 2 * (len(self._lines) + follower.read) + 1000:
                self._forget()

    def _evict(self) -> None:
        """Remove the series that have ended from the cache. Current series need not be parsed again."""
        self._known = self._lines.by_head()
        self._same = {labels: labels for labels in self._layout.series}
        if self._grouper is not None:
            self._grouper.retain(self._lines.entries)

    def _forget(self) -> None:
        """Reset the cache because too much of it is stale. Current series keep their label objects."""
        self._same = {labels: labels for labels in self._layout.series}
        self._lines = join([])
        self._layout = Layout.of([], Samples(), is_grouped=False)
        self._known = {}
        self._families = {}
        self._types = {}
        if self._grouper is not None:
            self._grouper.clear()

    def _check_size(self, content: bytes) -> None:
        """Reject a body with too many lines before parsing it."""
        lines, limit = content.count(b"\n"), max_entries(self._limit)
        if lines > limit:
            raise SampleLimitError(f"sample limit exceeded: more than {limit} lines", scraped=lines, kept=lines)
        if self._is_countable and lines > self._limit and (count := _samples_in(content)) > self._limit:
            raise self._too_many(count, count)

    def _check_limit(self, kept: int, content: bytes) -> None:
        """Raise if ``kept``, the number of samples kept so far, exceeds ``sample_limit``.

        In the error's counts, the lines of the response ``content`` that are not parsed yet count as kept.
        """
        if self._limit and kept > self._limit:
            raise self._too_many(kept, _samples_in(content))

    def _too_many(self, kept: int, scraped: int) -> SampleLimitError:
        text = f"sample limit exceeded: more than {self._limit} samples"
        return SampleLimitError(text, scraped=scraped, kept=max(kept, scraped))

    def _read_lines(self, piece: Piece, samples: Samples) -> Generator[None, None, Lines[Entry]]:
        """Look up the lines of a chunk that differs from the previous scrape. Only uncached lines are parsed."""
        text = piece.data.tobytes()
        has_exemplars = self._dialect.has_exemplars and b" # {" in text
        heads: list[bytes] = (_LIKELY_HEAD_BEFORE_EXEMPLAR if has_exemplars else _LIKELY_HEAD).findall(text)
        entries = list(map(self._known.get, heads, repeat(_UNKNOWN)))
        uncached = np.flatnonzero(np.frombuffer(bytes(map(is_, entries, repeat(_UNKNOWN))), np.bool_))
        are_samples = np.ones(len(heads), np.bool_)
        spans = zip(uncached.tolist(), piece.begins[uncached].tolist(), piece.ends[uncached].tolist(), strict=True)
        for count, (place, begin, end) in enumerate(spans, 1):
            if count % LINES_BETWEEN_PAUSES == 0:
                yield
            line = text[begin:end]
            head = self._head(line)
            if head is None:
                if self._dialect.allows_line_breaks and not self._has_line_breaks and ends_in_quotes(line):
                    raise _LineBreakError
                self._read_metadata(line, samples)
                heads[place], are_samples[place] = line + b"\n", False
            else:
                entry = self._known.get(head, _UNKNOWN)
                heads[place], entries[place] = head, self._new_entry(head) if entry is _UNKNOWN else entry
        if not are_samples.all():
            entries = list(compress(entries, are_samples.tolist()))
        lengths = np.fromiter(map(len, heads), dtype=np.int64, count=len(heads))
        return Lines(b"".join(heads), lengths, are_samples, entries)

    def _head(self, line: bytes) -> bytes | None:
        """Return the text before a sample's value, or None for other lines."""
        head = line[: line.rfind(b" ") + 1]
        if head in self._known:
            return head
        match = self._dialect.head.match(line)
        return None if match is None else match[0]

    def _new_entry(self, head: bytes) -> Entry:
        labels = parse_series(head)
        if b"le=" in head or b"quantile=" in head:
            name = dict(labels)[NAME]
            labels = with_plain_bounds(labels, self._types.get(name.removesuffix("_bucket"), ""))
        grouper = self._grouper
        entry = self._admit_once(labels) if grouper is None else grouper.entry(labels, self._types)
        self._known[head] = entry
        return entry

    def _admit_once(self, labels: Labels) -> Labels | None:
        """Relabel a series and intern the result, so that equal labels are the same object."""
        admitted = self._admit(with_type_labels(labels, self._families) if self._has_type_labels else labels)
        return None if admitted is None else self._same.setdefault(admitted, admitted)

    def _read_metadata(self, line: bytes, samples: Samples) -> None:
        found = self._dialect.line_of_metadata(line)
        if found is None:
            return
        old = self._families.get(found.family, Metadata())
        match found.keyword:
            case "HELP":
                new = Metadata(old.type, unescape(found.text), old.unit)
            case "UNIT":
                new = Metadata(old.type, old.help, found.text)
            case _:
                self._types[found.family] = found.text
                new = Metadata("unknown" if found.text == "untyped" else found.text, old.help, old.unit)
        if new != old or found.family not in self._families:
            self._families[found.family] = samples.metadata[found.family] = new

    def _read_values(self, piece: Piece, places: Mask | None, samples: Samples) -> None:
        if places is None:
            raise self._malformed(piece)
        text = piece.data[places].tobytes()
        if self._dialect.has_exemplars and b"#" in text:
            text, exemplars = read_exemplars(text)
            samples.exemplar_columns.append(ExemplarColumns(exemplars.places + samples.count, exemplars.packed))
        numbers = read_numbers(text, text.count(b"\n"))
        if numbers is None or not self._dialect.takes_times(numbers.times):
            raise self._malformed(piece)
        samples.add(numbers, self._dialect.milliseconds)

    def _malformed(self, piece: Piece) -> ExpositionError:
        """Return an error that names the line with an invalid value."""
        for line in piece.data.tobytes().split(b"\n")[:-1]:
            head = self._head(line)
            rest = b"" if head is None else line[len(head) :]
            if (
                head is not None
                and self._numbers_of(rest.partition(b" # ")[0] if self._dialect.has_exemplars else rest) is None
            ):
                return ExpositionError(f"expected value and timestamp, got {shown(rest)} while parsing: {shown(line)}")
        return ExpositionError("expected value after metric")

    def _entries_before_fault(self, piece: Piece) -> list[Entry]:
        """Return the entries of the samples that precede a piece's first faulty line. They are in the scrape cache."""
        entries: list[Entry] = []
        with suppress(ExpositionError):
            for line in piece.data.tobytes().split(b"\n")[:-1]:
                head = self._head(line)
                if head is None:
                    self._dialect.line_of_metadata(line)
                elif head in self._known and self._numbers_of(line[len(head) :].partition(b" # ")[0]) is not None:
                    entries.append(self._known[head])
                else:
                    break
        return entries

    def _numbers_of(self, rest: bytes) -> Numbers | None:
        numbers = read_numbers(rest + b"\n", 1)
        return numbers if numbers is not None and self._dialect.takes_times(numbers.times) else None
