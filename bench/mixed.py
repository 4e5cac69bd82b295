"""Mixed work: how long a small request takes beside a heavy one, in ours and in the original.

``SEXTANT_BENCH_SCALE`` scales the data.
"""

from bench import Scenario, _mixed_apiserver, _mixed_metrics, _mixed_store

PARTS = (
    _mixed_apiserver,
    _mixed_metrics,
    _mixed_store,
)


def scenarios() -> list[Scenario]:
    return [scenario for part in PARTS for scenario in part.scenarios()]
