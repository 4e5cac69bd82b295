"""``promtool query analyze``: how many buckets of each histogram are in use."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from statistics import fmean
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.promlib.model.labels import NAME
from sextant._systems.prometheus.promtool.query import shown

_HEAD: Final = """\
Bucket stats for each histogram series over time
------------------------------------------------
The min/avg/max number of populated buckets, then the total where it is larger.
"""
_SUMMARY: Final = """
Aggregated bucket stats
-----------------------
Each line shows min/avg/max over the series above."""


class _Use(NamedTuple):
    series: str
    populated: list[int]
    total: int


def bucket_report(matrix: Sequence[JSONObject]) -> Iterator[str]:
    """Yield the lines of the bucket usage report for a range vector result."""
    found = {"native": _native(matrix), "classic": _classic(matrix)}
    kinds = {kind: [use for use in uses if len(use.populated) > 1] for kind, uses in found.items()}
    yield _HEAD
    for kind, uses in kinds.items():
        for series, populated, total in uses:
            yield f"- {series} ({kind}): {_spread(populated)}{'' if total == max(populated) else f'/{total}'}"
    yield _SUMMARY
    for kind, uses in kinds.items():
        if uses:
            yield f"\n{kind.title()} histogram series ({len(uses)} in total):"
            yield f"- min populated: {_spread([min(use.populated) for use in uses])}"
            yield f"- avg populated: {_spread([int(fmean(use.populated)) for use in uses])}"
            yield f"- max populated: {_spread([max(use.populated) for use in uses])}"
        if any(use.total != max(use.populated) for use in uses):
            yield f"- total: {_spread([use.total for use in uses])}"


def _spread(counts: Sequence[int]) -> str:
    return f"{min(counts)}/{fmean(counts):.3f}/{max(counts)}"


def _native(matrix: Sequence[JSONObject]) -> Iterator[_Use]:
    for series in matrix:
        samples = [histogram.get("buckets", ()) for _, histogram in series.get("histograms", ())]
        bounds = {tuple(bucket[:3]) for buckets in samples for bucket in buckets}
        yield _Use(shown(series["metric"]), list(map(len, samples)), len(bounds))


def _classic(matrix: Sequence[JSONObject]) -> Iterator[_Use]:
    histograms: dict[str, dict[float, list[float]]] = defaultdict(lambda: defaultdict(list))
    for series in matrix:
        labels = dict(series["metric"])
        if labels.pop("le", "") and labels.get(NAME, "").endswith("_bucket"):
            for time, count in series.get("values", ()):
                histograms[shown(labels)][time].append(float(count))
    for name, by_time in histograms.items():
        populated = [sum(low != high for low, high in pairwise([0.0, *sorted(counts)])) for counts in by_time.values()]
        yield _Use(name, populated, max(map(len, by_time.values())))
