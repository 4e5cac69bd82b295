"""``/federate``: the newest samples of chosen series, for another server to scrape."""

import asyncio
import re
from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from sextant.foundation.clock import Clock
from sextant.metrics.model.samples import is_absent, is_stale
from sextant.metrics.model.storage import Queryable
from sextant.metrics.promql.syntax.text import format_float
from sextant.metrics.web.answers import ApiError
from sextant.metrics.web.form import Form
from sextant.scrape.labels import NAME, Labels
from sextant.wire.http.messages import Request, Response

_LEGACY: Final = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")
_NEW_NAMES: Final = "escaping=allow-utf-8"
_Sample = tuple[str, Labels, int, float]


class Federation:
    """``external_labels`` are added where a series has no such label itself; ``lookback`` is in milliseconds."""

    def __init__(
        self, source: Queryable, external_labels: Callable[[], Mapping[str, str]], lookback: int, clock: Clock
    ) -> None:
        self._source = source
        self._external_labels = external_labels
        self._lookback = lookback
        self._clock = clock

    async def __call__(self, request: Request) -> Response:
        try:
            matchers = (await Form.of(request)).matchers()
        except ApiError as error:
            return Response(400, [("content-type", "text/plain; charset=utf-8")], f"{error}\n".encode())
        now = round(self._clock.now() * 1000)
        takes_all = _NEW_NAMES in request.headers.get("accept")
        kind = f"text/plain; version={'1.0.0' if takes_all else '0.0.4'}; charset=utf-8"
        kind += f"; {_NEW_NAMES}" if takes_all else "; escaping=underscores"

        def work() -> bytes:
            samples: dict[Labels, _Sample] = {}
            for one in matchers:
                samples |= {sample[1]: sample for sample in self._newest(one, now)}
            return self._text(sorted(samples.values()), takes_all=takes_all)

        return Response(200, [("content-type", kind)], await asyncio.to_thread(work))

    def _newest(self, matchers: tuple[object, ...], now: int) -> list[_Sample]:
        found: list[_Sample] = []
        for group in self._source.select(matchers, now - self._lookback, now):  # type: ignore[arg-type]
            is_there = ~is_absent(group.values)
            for row, labels in enumerate(group.labels):
                places = np.flatnonzero(is_there[row])
                histograms = group.histograms.get(row, {})
                if not len(places) or (histograms and max(histograms) > places[-1]):
                    continue  # the text format has no native histograms
                value = group.values[row, places[-1]]
                name = dict(labels).get(NAME, "")
                if name and not is_stale(np.array([value]))[0]:
                    found.append((name, labels, int(group.times[places[-1]]), float(value)))
        return found

    def _text(self, samples: list[_Sample], *, takes_all: bool) -> bytes:
        external = {"instance": "", **self._external_labels()}
        lines: list[str] = []
        last = ""
        for name, labels, time, value in samples:
            shown = _name(name, takes_all=takes_all)
            if name != last:
                lines.append(f"# TYPE {shown} untyped")
                last = name
            pairs = {key: text for key, text in labels if key != NAME and text}
            pairs |= {key: text for key, text in sorted(external.items()) if key not in pairs}
            written = [f'{_name(key, takes_all=takes_all)}="{_escaped(text)}"' for key, text in pairs.items()]
            if shown.startswith('"'):
                lines.append(f"{{{','.join([shown, *written])}}} {format_float(value)} {time}")
            else:
                lines.append(f"{shown}{{{','.join(written)}}} {format_float(value)} {time}")
        return "".join(f"{line}\n" for line in lines).encode()


def _name(name: str, *, takes_all: bool) -> str:
    if _LEGACY.fullmatch(name):
        return name
    return f'"{_escaped(name)}"' if takes_all else re.sub(r"[^a-zA-Z0-9_:]|^(?=\d)", "_", name)


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')
