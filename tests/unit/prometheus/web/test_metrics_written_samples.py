"""What remote write and recording rules store, as the query API shows it."""

import shutil

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.promlib.prompb import V1
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import Limits
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.rules.groups import RuleOutputs
from sextant._systems.prometheus.rules.loader import Defaults, parse_groups
from sextant._systems.prometheus.rules.manager import querying
from sextant._systems.prometheus.rules.unittest import ignore
from sextant._systems.prometheus.tsdb import Options, Storage

WRITES = [
    ([(1, 1), (1, 2)], 204),
    ([(4, 3), (3, 4)], 204),
    ([(4, 3), (4, 5)], 400),
    ([(2, 6)], 400),
]
"""The seconds and values of consecutive requests for one series, with the status that Prometheus gives."""


async def write(http, start, samples):
    labels = [{"name": "__name__", "value": "x"}]
    series = [
        {"labels": labels, "samples": [{"timestamp": start + at * 1000, "value": value}]} for at, value in samples
    ]
    body = pack(V1["WriteRequest"](timeseries=series).SerializeToString())
    return (await http.request("POST", "/api/v1/write", body=body)).status


async def test_remote_write_fails_for_conflicts_with_stored_samples_but_not_within_a_request(serving):
    async with serving("--web.enable-remote-write-receiver") as client:
        for samples, status in WRITES:
            assert await write(client.http, client.now - 9000, samples) == status, samples
        assert [value for _, value in (await client.found("x[1h]"))[0]["values"]] == ["1", "3"]


@pytest.mark.parametrize("zero_bucket", [[], [[3, "-0.75", "0.75", "1"]]])
async def test_buckets_end_at_the_zero_threshold(client, zero_bucket):
    histogram = Histogram(0, 5.0 + len(zero_bucket), 1.0, 0.75, float(len(zero_bucket)), {0: 2.0}, {0: 3.0})
    assert not client.server.storage.append([Sample(labels_of({"__name__": "h"}), client.now, histogram)])

    buckets = (await client.found("h"))[0]["histogram"][1]["buckets"]

    assert buckets == [[1, "-1", "-0.75", "3"], *zero_bucket, [0, "0.75", "1", "2"]]


async def test_a_recording_rule_follows_its_series_as_they_come_and_go_across_a_flush_and_a_crash(client, tmp_path):
    rules = "groups: [{name: g, rules: [{record: r, expr: m > 0, labels: {team: a, zone: ''}}]}]"
    (group,), storage = parse_groups("", rules, Defaults()), client.server.storage
    values = {"a": [1, 2, 0, 0, 5, 0], "b": [0, 0, 3, 4, 6, 0]}
    for pod, own in values.items():
        client.add("m", own, pod=pod, team="old", zone="z")
    for step in range(6):
        time = client.now / 1000 - 60 + step * 10
        group.evaluate(querying(client.server.engine(), storage, Limits()), time, RuleOutputs(storage, ignore))
        if step == 2:
            await storage.write_blocks()
        found = (await client.data("query", query='sort(r{team="a",zone=""})', time=time))["result"]
        expected = [(pod, str(own[step])) for pod, own in values.items() if own[step]]
        assert [(series["metric"]["pod"], series["value"][1]) for series in found] == expected
        replayed = Storage(shutil.copytree(tmp_path / "data", tmp_path / f"crash{step}"), Options())
        async with StandaloneHost("replay") as host:
            await replayed.start(host)
            vector = querying(client.server.engine(), replayed, Limits())("sort(r)", time)
            await replayed.stop()
        assert [(dict(labels)["pod"], f"{value:g}") for labels, value in vector] == expected
