"""Whether memory and disk use level off under churn, with time sped up.

``SEXTANT_BENCH_SCALE`` multiplies the numbers of series and pods.
"""

from collections.abc import Iterable
from functools import partial

from bench import Scenario
from bench.soak import _cluster, _metrics
from bench.soak._thirds import levelling


def scenarios() -> Iterable[Scenario]:
    metrics = partial(levelling, _metrics.soak, "Metrics server", _metrics.HOW)
    yield Scenario("metrics", "the metrics server through three retention periods", metrics, is_timed=False)
    cluster = partial(levelling, _cluster.soak, "Cluster", _cluster.HOW)
    yield Scenario("cluster", "a control plane with simulated nodes through 20,000 pods", cluster, is_timed=False)
