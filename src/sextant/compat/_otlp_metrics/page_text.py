"""Encodes metric families in the Prometheus text and OpenMetrics exposition formats."""

import math
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from sextant.compat import add_old_names
from sextant.compat._otlp_metrics.page_points import COUNTER, GAUGE, HISTOGRAM, SUMMARY, UNTYPED
from sextant.foundation._timeslices import with_checkpoints
from sextant.foundation.exposition import escape
from sextant.prometheus.textparse.label_floats import format_float

_TYPES: Final = {COUNTER: "counter", GAUGE: "gauge", SUMMARY: "summary", UNTYPED: "untyped", HISTOGRAM: "histogram"}
_PLAIN_NAME: Final = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")
_NO_NAME_CHARACTER: Final = re.compile(r"[^a-zA-Z0-9_:]")

Pairs = Sequence[tuple[str, str]]


class TextEncoder:
    """Writes metric families as text. Non-legacy names are quoted if ``is_utf8``, and escaped otherwise."""

    def __init__(self, *, is_openmetrics: bool, is_utf8: bool) -> None:
        self._is_openmetrics = is_openmetrics
        self._is_utf8 = is_utf8

    def written(self, families: Iterable[Any]) -> str:
        lines = [line for family in families for line in self._family(family)]
        if self._is_openmetrics:
            lines.append("# EOF")
        lines.append("")
        return "\n".join(lines)

    def _family(self, family: Any) -> Iterator[str]:
        name = family.name
        kind = _TYPES[family.type]
        shown = name
        if self._is_openmetrics:
            kind = "unknown" if kind == "untyped" else kind
            shown = name.removesuffix("_total") if family.type == COUNTER else name
            name = f"{shown}_total" if family.type == COUNTER else name
        help_ = family.help.replace("\\", r"\\").replace("\n", r"\n")
        if self._is_openmetrics:
            help_ = help_.replace('"', r"\"")
        yield f"# HELP {self._title(shown)} {help_}"
        yield f"# TYPE {self._title(shown)} {kind}"
        for metric in with_checkpoints(family.metric):
            labels: dict[str, str] = {}
            for pair in metric.label:
                # Escaping may make two names equal. Unlike a metric's name, a label's cannot have a colon.
                key = pair.name if self._is_utf8 else self._label_name(pair.name).replace(":", "_")
                labels[key] = f"{labels[key]};{pair.value}" if key in labels else pair.value
            yield from self._metric(name, family.type, metric, list(labels.items()))

    def _metric(self, name: str, kind: int, metric: Any, pairs: Pairs) -> Iterator[str]:
        if kind == SUMMARY:
            summary = metric.summary
            for quantile in summary.quantile:
                yield self._line(name, [*pairs, ("quantile", self._number(quantile.quantile))], quantile.value, metric)
            yield self._line(f"{name}_sum", pairs, summary.sample_sum, metric)
            yield self._line(f"{name}_count", pairs, summary.sample_count, metric)
        elif kind == HISTOGRAM:
            yield from self._histogram(name, metric, pairs)
        else:
            number = getattr(metric, _TYPES[kind])
            yield self._line(name, pairs, number.value, metric, number.exemplar if kind == COUNTER else None)

    def _histogram(self, name: str, metric: Any, pairs: Pairs) -> Iterator[str]:
        histogram = metric.histogram
        has_last = False
        for bucket in histogram.bucket:
            has_last = math.isinf(bucket.upper_bound)
            labels = [*pairs, ("le", self._number(bucket.upper_bound))]
            yield self._line(f"{name}_bucket", labels, bucket.cumulative_count, metric, bucket.exemplar)
        if not has_last:
            yield self._line(f"{name}_bucket", [*pairs, ("le", "+Inf")], histogram.sample_count, metric)
        yield self._line(f"{name}_sum", pairs, histogram.sample_sum, metric)
        yield self._line(f"{name}_count", pairs, histogram.sample_count, metric)

    def _line(self, name: str, pairs: Pairs, value: float, metric: Any, exemplar: Any = None) -> str:
        """Format one sample line of the exposition format. Integers have no decimal point."""
        shown = self._label_name(name)
        is_quoted = not _PLAIN_NAME.fullmatch(shown)
        inner = [f'"{escape(shown)}"'] if is_quoted else []
        inner += [f'{self._quoted(key)}="{escape(text)}"' for key, text in pairs]
        braces = "{" + ",".join(inner) + "}" if inner else ""
        line = f"{'' if is_quoted else shown}{braces}"
        line = f"{line} {value if isinstance(value, int) else self._number(value)}"
        if metric.HasField("timestamp_ms"):
            line += f" {self._time(metric.timestamp_ms)}"
        if self._is_openmetrics and exemplar is not None and exemplar.label:
            labels = ",".join(f'{pair.name}="{escape(pair.value)}"' for pair in exemplar.label)
            line += f" # {{{labels}}} {self._number(exemplar.value)}"
            if exemplar.HasField("timestamp"):
                line += f" {exemplar.timestamp.seconds + exemplar.timestamp.nanos / 1e9:.10g}"
        return line

    def _time(self, milliseconds: int) -> str:
        return f"{milliseconds / 1000:.3f}".rstrip("0").rstrip(".") if self._is_openmetrics else str(milliseconds)

    def _number(self, value: float) -> str:
        text = format_float(value)
        return text if self._is_openmetrics else text.removesuffix(".0")

    def _label_name(self, name: str) -> str:
        if self._is_utf8 or _PLAIN_NAME.fullmatch(name):
            return name
        name = _NO_NAME_CHARACTER.sub("_", name)
        return f"_{name[1:]}" if name[:1].isdigit() else name

    def _quoted(self, name: str) -> str:
        name = self._label_name(name)
        return name if _PLAIN_NAME.fullmatch(name) and ":" not in name else f'"{escape(name)}"'

    def _title(self, name: str) -> str:
        name = self._label_name(name)
        return name if _PLAIN_NAME.fullmatch(name) else f'"{escape(name)}"'


add_old_names(sys.modules[__name__])  # the import hook leaves this package out
