"""CPU time beside the original's for every ordinary input of the metrics server, collector, control plane and store.

``matrix.promql.rate,sum/floats,*/both`` runs the rows that match one of the patterns or lie below it.
``SEXTANT_BENCH_SEED=7`` gives the inputs other shapes.
``SEXTANT_BENCH_SMOKE=1`` only compares outputs, on small inputs.
``SEXTANT_BENCH_SCALE=10`` makes each request, page and queried metric ten times as large, and reports peak memory.
"""

import sys
from collections.abc import Iterator, Sequence
from functools import partial

from bench import Result, Scenario
from bench.collector._logs import BESIDE as OTELCOL
from bench.matrix import _collector, _ingestion, _promql, _reading, _scraping
from bench.matrix._control_plane import access, admission, controllers, kinds, requests, selecting, servers, store
from bench.matrix._report import TITLES, summary
from bench.matrix._runner import IS_SMOKE, Group, run_groups, selected
from bench.prometheus._servers import BESIDE as PROMETHEUS

_PARTS = {
    "metrics": (_ingestion.groups, _scraping.server_groups, _reading.groups),
    "promql": (_promql.groups,),
    "collector": (_collector.groups, _scraping.collector_groups),
    "control-plane": tuple(one.groups for one in (kinds, requests, selecting, admission, access, controllers, store)),
}


def groups_of(part: str) -> list[Group]:
    return [group for groups in _PARTS[part] for group in groups()]


def _measure(part: str, patterns: Sequence[str] = ("*",)) -> Iterator[Result]:
    results = []
    for result in run_groups(selected(groups_of(part), patterns), TITLES[f"matrix.{part}"]):
        results.append(result)
        yield result
    if len(results) > 1 and not IS_SMOKE:
        print(f"\n{summary({f'matrix.{part}': results})}\n", file=sys.stderr, flush=True)


def scenarios() -> Iterator[Scenario]:
    for part in _PARTS:
        measure = partial(_measure, part)
        peers = {"collector": OTELCOL, "control-plane": servers.BESIDE}.get(part, PROMETHEUS)
        yield Scenario(part, f"{TITLES[f'matrix.{part}']}: every ordinary input", measure, peers, run_rows=measure)
