"""Parsing of Go-style durations such as ``90s``, ``1m30s`` and ``1.5h``. A bare number is seconds."""

import re

import click

from sextant._shared.foundation.formats.go.durations import parse_seconds


def parse_duration(text: str) -> float:
    """Parse a duration into seconds; raises ``ValueError`` if it is invalid."""
    is_bare = text.removeprefix("-").replace(".", "", 1).isdigit()
    try:
        return float(text) if is_bare else parse_seconds(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a duration (such as 5s, 2m or 1h30m)") from None


class Duration(click.ParamType[float]):
    """A click parameter type that parses a Go-style duration into seconds."""

    name = "duration"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, int | float):
            return float(value)
        try:
            return parse_duration(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Age(Duration):
    """A duration that is not negative and may begin with days, as the ages that ``get`` prints do: ``2d12h``."""

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        days = re.fullmatch(r"([0-9]{1,6})d(.*)", str(value))
        seconds = super().convert((days[2] or 0) if days else value, param, ctx)
        if seconds < 0:
            self.fail(f"{value!r} is negative", param, ctx)
        return seconds + (int(days[1]) * 86400 if days else 0)


DURATION = Duration()
AGE = Age()
