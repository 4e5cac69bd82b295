"""What the metrics server answers with a success is stored, and what it serves can be parsed."""

import http.client
import json
from contextlib import closing

import pytest

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.prompb import V1, V2
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.web.federation.encoders import Sample, TextEncoder, format_float
from sextant._systems.prometheus.web.result_json import histogram_document
from tests.support.clusters import until
from tests.support.metrics_servers import CLOCK, OURS, TEXT, exposing, job, server
from tests.support.sloppy_telemetry.documents import delimited

NOW = int(CLOCK.now()) * 1000
PAGES = {"/value": b"# TYPE a gauge\na 1\ngone 2\nb x\nc 3\n", "/series": b"a 1\ngone 2\nb{ 1\nc 3\n"}


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    with exposing(lambda path: (TEXT, [PAGES[path]])) as target:
        dropping = [{"source_labels": ["__name__"], "regex": "gone", "action": "drop"}]
        jobs = [job(path, target, path, scrape_interval="1s", metric_relabel_configs=dropping) for path in PAGES]
        config = {"otlp": {"translation_strategy": "NoTranslation"}, "scrape_configs": jobs}
        flags = "--web.enable-otlp-receiver", "--web.enable-remote-write-receiver", "--query.lookback-delta=1d"
        with server(OURS, tmp_path_factory.mktemp("metrics") / "data", config, *flags) as running:
            yield running


def post(program, path, body, content_type):
    with closing(http.client.HTTPConnection(program.address, timeout=60)) as connection:
        connection.request("POST", f"/api/v1/{path}", body, {"Content-Type": content_type})
        reply = connection.getresponse()
        return reply.status, reply.read().decode()


def export(program, name, *attributes, values=(1,), group="scopeMetrics"):
    pairs = [{"key": key, "value": {"stringValue": value}} for key, value in attributes]
    points = [{"timeUnixNano": NOW * 10**6, "asInt": value, "attributes": pairs} for value in values]
    request = {"resourceMetrics": [{group: [{"metrics": [{"name": name, "gauge": {"dataPoints": points}}]}]}]}
    return post(program, "otlp/v1/metrics", json.dumps(request), "application/json")


def write(program, body):
    return post(program, "write", pack(body), "application/x-protobuf")[0]


def series(name, value=1.0):
    entry = {"labels": [{"name": "__name__", "value": name}], "samples": [{"timestamp": NOW, "value": value}]}
    return V1["WriteRequest"](timeseries=[entry]).SerializeToString()


def test_otlp_of_an_old_sender_with_a_repeated_key(program):
    assert export(program, "old", ("a", "2"), ("a", "1"), group="instrumentationLibraryMetrics") == (200, "{}")
    assert [found["metric"] for found in program.query("old")] == [{"__name__": "old", "a": "2;1"}]


def test_a_label_needs_a_name(program):
    assert export(program, "blank", ("", "x")) == (400, 'metric "blank": label name is empty\n')
    assert not program.query("blank")


def test_a_stored_label_without_a_name_is_federated_with_one():
    sample = Sample("blank", (("", "x"), ("__name__", "blank")), 5, 1.0)
    assert b'blank{_="x"} 1 5' in b"".join(TextEncoder([], format_float, takes_all=False).encode([sample]))


def test_a_second_value_for_one_time_is_reported(program):
    status, reply = export(program, "twice", values=(1, 2))
    assert status == 200
    assert "1 dropped" in json.loads(reply)["partialSuccess"]["errorMessage"]
    assert [write(program, series("zero", value)) for value in (0.0, 0.0, -0.0)] == [204, 204, 400]


def test_remote_write_refuses_what_it_would_skip(program):
    second = V2["Request"](symbols=["", "__name__", "a"], timeseries=[{"labels_refs": [1, 2], "samples": [{}]}])
    assert write(program, second.SerializeToString()) == 400
    integer_value = series("integer")[2:] + delimited(2, b"\x08\x07")
    assert write(program, delimited(1, integer_value)) == 400


@pytest.mark.parametrize("path", PAGES)
def test_a_failed_scrape_counts_the_samples_before_its_fault(program, path):
    query = f'{{__name__=~"scrape_samples_.*", job="{path}"}}'
    until(lambda: program.query(query), 120)
    counts = {found["metric"]["__name__"]: found["value"][1] for found in program.query(query)}
    assert counts == {"scrape_samples_scraped": "2", "scrape_samples_post_metric_relabeling": "1"}


def test_a_zero_threshold_of_minus_zero_does_not_change_how_other_histograms_are_shown():
    histograms = [Histogram(count=1.0, sum=0.0, schema=7, zero_count=1.0, zero_threshold=zero) for zero in (-0.0, 0.0)]
    _, usual = map(histogram_document, histograms)
    assert usual["buckets"] == [[3, "-0", "0", "1"]]


def test_a_federated_histogram_with_a_label_le_has_no_label_twice(program):
    labels = [{"name": "__name__", "value": "sizes"}, {"name": "le", "value": "own"}]
    histogram = {"timestamp": NOW, "schema": -53, "count_int": 0, "custom_values": [1]}
    request = V1["WriteRequest"](timeseries=[{"labels": labels, "histograms": [histogram]}])
    assert write(program, request.SerializeToString()) == 204
    _, page = program.fetch("/federate", {"match[]": "sizes"})
    assert b'sizes_bucket{exported_le="own",instance="",le="+Inf"} 0' in page


def test_a_federated_label_le_does_not_take_the_name_of_another(program):
    pairs = {"__name__": "both", "exported_le": "first", "le": "own"}
    labels = [{"name": name, "value": value} for name, value in pairs.items()]
    histogram = {"timestamp": NOW, "schema": -53, "count_int": 0, "custom_values": [1]}
    request = V1["WriteRequest"](timeseries=[{"labels": labels, "histograms": [histogram]}])
    assert write(program, request.SerializeToString()) == 204
    _, page = program.fetch("/federate", {"match[]": "both"})
    assert b'both_bucket{exported_le="first",exported_exported_le="own",instance="",le="+Inf"} 0' in page
