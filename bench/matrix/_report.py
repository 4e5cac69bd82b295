"""The matrix's summary as Markdown, and its plot as SVG. Failed rows are listed, and are in no mean."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from html import escape
from statistics import geometric_mean

from bench import Result
from bench._markdown import figure, table

Parts = Mapping[str, Sequence[Result]]
"""Results by scenario."""

TITLES = {
    "matrix.metrics": "Metrics in and out",
    "matrix.promql": "PromQL",
    "matrix.collector": "Collector",
    "matrix.control-plane": "Control plane and store",
}
TOPICS = {
    "Receiving remote write 2.0, several samples a series, or exemplars": (
        "write-2.0/floats",
        "write-*/several-samples",
        "write-*/exemplars",
    ),
    "Native histograms, scraped or received": ("write-*/native*", "scrape-protobuf/native*"),
    "OTLP as protobuf into the metrics server": ("otlp-proto",),
    "Receiving OTLP as JSON, in either server": ("otlp-json", "otlp-json-in"),
    "The collector scrapes and sends remote write": ("scrape-to-remote-write",),
}
"""Usual kinds of work, with the patterns of their rows."""
_WORST = 10
_WIDTH, _MARGIN, _LANE = 760, 30, 100


def matches(name: str, *patterns: str) -> bool:
    """Tell whether a row matches one of the patterns, or lies below it."""
    return any(fnmatchcase(name, pattern) or fnmatchcase(name, f"{pattern}/*") for pattern in patterns)


def _ratios(results: Sequence[Result]) -> list[tuple[float, str]]:
    return [(one.ratio, one.scenario) for one in results if one.ratio and not one.failure]


def _short(ratio: float) -> str:
    return figure(ratio, "", digits=2)


def _means(subjects: Parts) -> str:
    rows = [["CPU time over the original's", "Rows", "Geometric mean", "Worst row"]]
    for title, results in subjects.items():
        ratios = _ratios(results)
        failed = len(results) - len(ratios)
        count = f"{len(ratios)}, and {failed} failed" if failed else str(len(ratios))
        if ratios:
            worst, name = max(ratios)
            mean = geometric_mean(ratio for ratio, _ in ratios)
            rows.append([title, count, _short(mean), f"{_short(worst)} (`{name}`)"])
        elif failed:
            rows.append([title, count, "", ""])
    return table(rows)


def means(parts: Parts) -> str:
    return _means({TITLES[name]: results for name, results in parts.items()})


def summary(parts: Parts) -> str:
    everything = [one for results in parts.values() for one in results]
    subjects = {TITLES[name]: results for name, results in parts.items()}
    for topic, patterns in TOPICS.items():
        subjects[topic] = [one for one in everything if matches(one.scenario, *patterns)]
    worst = sorted(_ratios(everything), reverse=True)[:_WORST]
    lists = {
        "Seeds": sorted({seed for one in everything for seed in re.findall(r"seed (-?\d+):", one.how)}),
        "The worst rows": [f"`{name}` {_short(ratio)}" for ratio, name in worst],
        "Capped": [f"`{one.scenario}`" for one in everything if "capped" in one.how],
        "Failed, or with unequal output": [f"`{one.scenario}`" for one in everything if one.failure],
    }
    return "\n\n".join([_means(subjects), *(f"{title}: {', '.join(rows)}." for title, rows in lists.items() if rows)])


def plot(parts: Parts) -> str:
    """Draw a lane for each part, with a dot for each row on a logarithmic axis."""
    lanes = {TITLES[name]: ratios for name, results in parts.items() if (ratios := _ratios(results))}
    height = _LANE * len(lanes) + 56
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{height}" viewBox="0 0 {_WIDTH} {height}"',
        ' font-family="sans-serif" font-size="13" fill="#222">',
        '<rect width="100%" height="100%" fill="white"/>',
        *_shapes(lanes),
        _text(_WIDTH / 2, height - 10, "middle", "CPU time over the original's; less is better. Each dot is a row."),
        "</svg>\n",
    ]
    return "\n".join(lines)


def _shapes(lanes: Mapping[str, list[tuple[float, str]]]) -> Iterator[str]:
    exponents = [-1, 1, *(math.log2(ratio) for ratios in lanes.values() for ratio, _ in ratios)]
    ticks = range(math.floor(min(exponents)), math.ceil(max(exponents)) + 1)

    def x_of(ratio: float) -> float:
        return round(_MARGIN + (math.log2(ratio) - ticks[0]) / (len(ticks) - 1) * (_WIDTH - 2 * _MARGIN), 1)

    for tick in ticks:
        yield _text(x_of(2**tick), _LANE * len(lanes) + 20, "middle", f"1/{2**-tick}" if tick < 0 else str(2**tick))
    for number, (title, ratios) in enumerate(lanes.items()):
        top, mean = number * _LANE + 34, geometric_mean(ratio for ratio, _ in ratios)
        worst, name = max(ratios)
        yield _text(_MARGIN, top - 8, "start", f"{title}: geometric mean {_short(mean)} (bar)")
        yield _text(_WIDTH - _MARGIN, top - 8, "end", f"worst: {name}, {_short(worst)}")
        for tick in ticks:
            yield f'<path d="M{x_of(2**tick)} {top}v66" stroke="{"#ddd" if tick else "#777"}"/>'
        for place, (ratio, _) in enumerate(ratios):
            y = top + 5 + place * 35 % 57  # scatters neighbours over the lane
            colour = "#d55e00" if ratio > 1 else "#0072b2"
            yield f'<circle cx="{x_of(ratio)}" cy="{y}" r="3" fill="{colour}" opacity=".6"/>'
        yield f'<path d="M{x_of(mean)} {top}v66" stroke="#222" stroke-width="3"/>'


def _text(x: float, y: float, anchor: str, text: str) -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{escape(text)}</text>'
