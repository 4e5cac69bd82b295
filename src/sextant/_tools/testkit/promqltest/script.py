"""The parser of PromQL test scripts."""

import re
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.promlib.model.durations import parse_duration
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.promql.series_notation import (
    NotationError,
    Value,
    parse_metric,
    parse_series,
    parse_start_times,
)
from sextant._systems.prometheus.promql.syntax.text import unquote

_LOAD: Final = re.compile(r"load(?P<nhcb>_with_nhcb)?\s+(?P<step>\S+)", re.IGNORECASE)
_INSTANT: Final = re.compile(r"eval(?:_(?P<mode>fail|warn|ordered|info))?\s+instant\s+at\s+(?P<at>\S+)\s+(?P<expr>.+)")
_RANGE: Final = re.compile(
    r"eval(?:_(?P<mode>fail|warn|info))?\s+range\s+from\s+(?P<start>\S+)\s+to\s+(?P<end>\S+)\s+step\s+(?P<step>\S+)\s+(?P<expr>.+)"
)
_EXPECT: Final = re.compile(
    r"expect\s+(?P<kind>ordered|fail|warn|no_warn|info|no_info)(?:\s+(?P<form>regex|msg):(?P<text>.+))?"
)
_EXPECT_MATRIX: Final = re.compile(
    r"expect range vector\s+from\s+(?P<start>\S+)\s+to\s+(?P<end>\S+)\s+step\s+(?P<step>\S+)"
)
_EXPECT_STRING: Final = "expect string"
_START_LINE: Final = re.compile(r"(?P<metric>\S+)@st\s+(?P<values>.+)")


class ScriptError(ValueError):
    """A test script has a syntax error. ``str()`` begins with the line number."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")


@dataclass(frozen=True, slots=True)
class Series:
    """An input series of a ``load`` command: its values, one per step, and their counter start times as offsets."""

    labels: Labels
    values: list[Value]
    start_distances: list[int | None]


@dataclass(frozen=True, slots=True)
class Load:
    """The ``load`` command, which adds series to the test storage.

    With ``has_custom_buckets``, classic histograms are also loaded as native histograms with custom buckets.
    """

    line: int
    step: int
    has_custom_buckets: bool
    series: list[Series]


@dataclass(frozen=True, slots=True)
class Clear:
    """The ``clear`` command, which empties the test storage."""

    line: int


@dataclass(frozen=True, slots=True)
class Text:
    """An expected message: literal text or a regular expression."""

    text: str = ""
    pattern: Regex | None = None

    def matches(self, found: str) -> bool:
        return found == self.text if self.pattern is None else self.pattern.search(found)

    def __str__(self) -> str:
        return self.text if self.pattern is None else f"/{self.pattern.pattern}/"


@dataclass(slots=True)
class Evaluation:
    """The ``eval`` command: a query and its expected result. A ``step`` of 0 means an instant query."""

    line: int
    query: str
    start: int
    end: int
    step: int
    is_ordered: bool = False
    expects: dict[str, list[Text]] = field(default_factory=dict)
    """Expected messages by kind: ``fail``, ``warn``, ``no_warn``, ``info``, ``no_info``."""
    series: dict[Labels, list[Value]] = field(default_factory=dict)
    """The expected series, in the order required of an ordered result."""
    scalar: float | None = None
    text: str | None = None
    matrix: tuple[int, int, int] | None = None
    """Start, end and step of the samples that a range vector is expected to have."""


type Command = Load | Clear | Evaluation


def parse_script(text: str) -> list[Command]:
    """Parse a test script into commands.

    Raises:
        ScriptError: a line is invalid.

    """
    lines = [stripped if not (stripped := line.strip()).startswith("#") else "" for line in text.split("\n")]
    commands: list[Command] = []
    position = 0
    while position < len(lines):
        if not lines[position]:
            position += 1
            continue
        end = next((index for index in range(position, len(lines)) if not lines[index]), len(lines))
        used = _command(position + 1, lines[position:end], commands)
        position += used
    return commands


def _command(line: int, block: list[str], commands: list[Command]) -> int:
    """Parse the test script command at the start of the lines ``block``, and append it to ``commands``.

    ``line`` is its line number. Returns how many lines the command takes.
    """
    word = block[0].split()[0].lower()
    try:
        if word == "clear":
            commands.append(Clear(line))
            return 1
        if word.startswith("load"):
            commands.append(_load(line, block))
            return len(block)
        if word.startswith("eval"):
            evaluation, used = _evaluation(line, block)
            commands.append(evaluation)
            return used
    except (NotationError, PatternError, ValueError) as error:
        raise error if isinstance(error, ScriptError) else ScriptError(line, str(error)) from error
    raise ScriptError(line, f"invalid command {block[0]!r}")


def _load(line: int, block: list[str]) -> Load:
    head = _LOAD.fullmatch(block[0])
    if head is None:
        raise ScriptError(line, "invalid load command. (load[_with_nhcb] <step:duration>)")
    series: dict[Labels, Series] = {}
    starts: tuple[Labels, list[int | None]] | None = None
    for text in block[1:]:
        if match := _START_LINE.fullmatch(text):
            starts = parse_metric(match["metric"])[0], parse_start_times(match["values"])
            continue
        labels, values = parse_series(text)
        if starts is not None and (starts[0] != labels or len(starts[1]) != len(values)):
            raise ScriptError(line, f"@st line does not fit the sample line that follows it: {text}")
        series[labels] = Series(labels, values, starts[1] if starts else [])
        starts = None
    if starts is not None:
        raise ScriptError(line, "@st line has no following sample line")
    return Load(line, parse_duration(head["step"]), head["nhcb"] is not None, list(series.values()))


def _evaluation(line: int, block: list[str]) -> tuple[Evaluation, int]:
    if head := _INSTANT.fullmatch(block[0]):
        at = parse_duration(head["at"])
        evaluation = Evaluation(line, head["expr"], at, at, 0)
    elif head := _RANGE.fullmatch(block[0]):
        start, end, step = (parse_duration(head[name]) for name in ("start", "end", "step"))
        if end < start:
            raise ScriptError(line, f"end timestamp ({head['end']}) is before start timestamp ({head['start']})")
        evaluation = Evaluation(line, head["expr"], start, end, step)
    else:
        raise ScriptError(line, f"invalid evaluation command {block[0]!r}")
    if head["mode"] == "ordered":
        evaluation.is_ordered = True
    elif head["mode"]:
        evaluation.expects[head["mode"]] = []
    for used, text in enumerate(block[1:], 1):
        if _expectation(line + used, text, evaluation):
            return evaluation, used + 1
    return evaluation, len(block)


def _expectation(line: int, text: str, evaluation: Evaluation) -> bool:
    """Parse ``text``, one expectation line of an ``eval`` command, and add it to ``evaluation``.

    ``line`` is its line number. Returns whether it ends the command.
    """
    if "fail" in evaluation.expects and text.startswith("expected_fail_"):
        form, _, wanted = text.removeprefix("expected_fail_").partition(" ")
        pattern = Regex(wanted.strip()) if form == "regexp" else None
        evaluation.expects["fail"] = [Text(wanted.strip(), pattern)]
        return True
    if match := _EXPECT_MATRIX.fullmatch(text):
        start, end, step = (parse_duration(match[name]) for name in ("start", "end", "step"))
        evaluation.matrix = (start, end, step)
    elif text.startswith(_EXPECT_STRING):
        evaluation.text = unquote(text.removeprefix(_EXPECT_STRING).strip())
    elif text.split(maxsplit=1)[0] == "expect":
        _expected_note(line, text, evaluation)
    elif (number := _number(text)) is not None:
        evaluation.scalar = number
        return True
    else:
        labels, values = parse_series(text)
        if len(values) > 1 and not evaluation.step and evaluation.matrix is None:
            raise ScriptError(line, "expecting multiple values in instant evaluation not allowed")
        evaluation.series[labels] = values
    return False


def _expected_note(line: int, text: str, evaluation: Evaluation) -> None:
    match = _EXPECT.fullmatch(text)
    if match is None:
        form = "must match `expect <type> <match_type>: <string>` format"
        raise ScriptError(line, f"invalid expect statement, {form}: {text!r}")
    if match["kind"] == "ordered":
        evaluation.is_ordered = True
        return
    wanted = evaluation.expects.setdefault(match["kind"], [])
    if match["form"]:
        content = match["text"].strip()
        wanted.append(Text(content, Regex(content) if match["form"] == "regex" else None))
    else:
        wanted.append(Text(pattern=Regex(".*")))


def _number(text: str) -> float | None:
    try:
        return float(int(text, 0)) if text[:2].lower() in ("0x", "0b", "0o") else float(text)
    except ValueError:
        return None
