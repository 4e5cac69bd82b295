"""Mixed work: how long a small request takes beside a heavy one, in ours and in the original.

``SEXTANT_BENCH_SCALE`` scales the data.
"""

from bench import Scenario
from bench.mixed import _apiserver, _metrics, _store

PARTS = (
    _apiserver,
    _metrics,
    _store,
)


def scenarios() -> list[Scenario]:
    return [scenario for part in PARTS for scenario in part.scenarios()]
