"""Parsing and formatting of the completion index lists of Indexed Jobs, such as ``0-2,5``."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations

ANNOTATION = "batch.kubernetes.io/job-completion-index"


def index_of(pod: JSONObject) -> int | None:
    text = annotations(pod).get(ANNOTATION, "")
    return int(text) if text.isdecimal() else None


def parse(text: str) -> set[int]:
    """Parse an index list such as ``0-2,5`` into a set."""
    return {index for first, last in intervals(text) for index in range(first, last + 1)}


def intervals(text: str) -> list[tuple[int, int]]:
    """Parse an index list such as ``0-2,5`` into (first, last) intervals."""
    parts = (part.partition("-") for part in text.split(",") if part)
    return [(int(first), int(last or first)) for first, _, last in parts]


def render(indexes: Iterable[int]) -> str:
    """Format indexes as in ``0-2,5``. As upstream, a run of only two is written with a comma."""
    parts: list[str] = []
    run: list[int] = []
    for index in [*sorted(indexes), None]:
        if run and (index is None or index != run[-1] + 1):
            if len(run) > 2:
                parts.append(f"{run[0]}-{run[-1]}")
            else:
                parts += [str(index) for index in run]
            run = []
        if index is not None:
            run.append(index)
    return ",".join(parts)


def missing(completions: int, taken: set[int], count: int) -> list[int]:
    """Return the lowest ``count`` completion indexes that are not in ``taken``."""
    free = (index for index in range(completions) if index not in taken)
    return [index for index, _ in zip(free, range(count), strict=False)]
