"""Sums, means and the functions built on them equal those of the real Prometheus, to the last bit."""

import platform
import urllib.request

import pytest

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.prompb import V1
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.remote.histograms import to_message
from tests.support.metrics_servers import CLOCK, OURS, server
from tests.support.peers import peer
from tests.support.promql_cases import INTERVAL, METRICS, SCRAPES, aggregations, call, samples

pytestmark = [
    pytest.mark.ci,
    pytest.mark.xdist_group("metrics-peers"),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="elsewhere, Go fuses multiplications with additions"),
]

FLAGS = "--web.enable-remote-write-receiver", "--enable-feature=promql-experimental-functions"
START = int(CLOCK.now()) // 420 * 420 - 1260
OVER_TIME = [
    "sum_over_time",
    "avg_over_time",
    "stdvar_over_time",
    "min_over_time",
    "mad_over_time",
    "integral",
    "deriv",
    "predict_linear",
]


def write_request():
    """Return the samples sorted by labels. Prometheus' head then adds series in the same order as its blocks."""
    request = V1["WriteRequest"]()
    for sample in sorted(samples(0, START * 1000), key=lambda sample: sample.labels):
        series = request.timeseries.add(labels=[{"name": name, "value": value} for name, value in sample.labels])
        if isinstance(sample.value, Histogram):
            to_message(sample.value, sample.time, series.histograms.add())
        else:
            series.samples.add(timestamp=sample.time, value=sample.value)
    return pack(request.SerializeToString())


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    root, body = tmp_path_factory.mktemp("bits"), write_request()
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    with (
        server([str(peer("prometheus"))], root / "theirs", {}, *FLAGS) as theirs,
        server(OURS, root / "ours", {}, *FLAGS) as ours,
    ):
        for program in (ours, theirs):
            request = urllib.request.Request(f"http://{program.address}/api/v1/write", body, headers)
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120).close()
        yield ours, theirs


def points(program, query):
    form = {"query": query, "start": START, "end": START + SCRAPES * INTERVAL // 1000, "step": 13}
    return {
        (str(series["metric"]), time): value
        for series in program.api("query_range", form)["data"]["result"]
        for time, value in series.get("values", []) + series.get("histograms", [])
    }


@pytest.mark.parametrize("metric", METRICS)
def test_the_texts_of_all_values_are_equal(metric, servers):
    queries = [metric, *(call(name, metric) for name in OVER_TIME)]
    for name in ("sum", "avg", "stdvar", "max"):
        queries += aggregations(name, metric) + aggregations(name, f"rate({metric}[1m])")
    queries += [f"{metric} smoothed", f"rate({metric}[45s] smoothed)", f"{metric} </ 2", f"{metric} >/ 0.25"]
    if metric == "custom":  # where bounds differ, Prometheus merges buckets in another order, which only a sum hides
        queries = [call("sum_over_time", metric), *aggregations("sum", metric)]
    assert points(servers[0], metric)
    differing = {}
    for query in queries:
        ours, theirs = (points(program, query) for program in servers)
        if keys := [key for key in ours | theirs if ours.get(key) != theirs.get(key)]:
            differing[query] = len(keys), keys[0], ours.get(keys[0]), theirs.get(keys[0])
    assert not differing, "\n".join(map(str, differing.items()))
