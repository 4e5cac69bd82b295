"""Remote write 2.0 gets the statuses and counts of the real Prometheus, and stores the same."""

import http.client
from contextlib import closing

import pytest

from sextant._shared.promlib.prompb import V2
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.remote.compression import pack
from tests.support.metrics_servers import CLOCK, OURS, server
from tests.support.peers import peer

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("metrics-peers")]

MESSAGE = "io.prometheus.write.v2.Request"
FLAGS = (
    "--web.enable-remote-write-receiver",
    f"--web.remote-write-receiver.accepted-protobuf-messages={MESSAGE}",
    "--enable-feature=exemplar-storage",
)
NOW = int(CLOCK.now()) * 1000
DAY = 86_400_000


def floats(*times):
    return {"samples": [{"timestamp": NOW + time, "value": 1.5} for time in times]}


def histogram(time=0, **changes):
    fields = {"count_int": 5, "sum": 2, "positive_spans": [{"offset": 1, "length": 2}], "positive_deltas": [2, 1]}
    return {"histograms": [{"timestamp": NOW + time, **fields, **changes}]}


def exemplars(time, *items, refs=(3, 3)):
    found = [{"labels_refs": refs, "timestamp": NOW + own_time, "value": value} for own_time, value in items]
    return {**floats(time), "exemplars": found}


CASES = {
    "order": [floats(1, 3), floats(3), floats(0, 4), floats(5, DAY)],
    "empty": [{}],
    "labels": [floats(0) | {"labels_refs": refs} for refs in ([3, 3, 1, 2, 4, 0], [1], [1, 9], [3, 3], [1, 2, 1, 2])],
    "metadata": [floats(0) | {"metadata": {"help_ref": 9}}],
    "histograms": [histogram(), histogram(), histogram(sum=3), histogram(-1), histogram(1, sum=STALE)],
    "counts": [histogram(count_int=6, sum=float("nan")), histogram(1, positive_deltas=[6, -7])],
    "schemas": [histogram(time, schema=schema) for time, schema in enumerate([-5, -4, 9, 52, 53])],
    "bounds": [histogram(schema=-53, custom_values=bounds) for bounds in ([1], [2, 1], [1, float("inf")], [1, 2])],
    "spans": [histogram(positive_spans=[{"length": 1}, {"offset": gap, "length": 1}]) for gap in (2**31 - 1, 900)],
    "exemplars": [exemplars(0, (2, 1), (1, 1)), exemplars(1, (2, 1), (2, 2)), exemplars(2, (DAY, 1))],
    "exemplar_labels": [exemplars(at, (at, 1), refs=refs) for at, refs in enumerate([(3, 4), (3, 9), (3,) * 4, ()])],
}


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    root = tmp_path_factory.mktemp("write")
    with (
        server([str(peer("prometheus"))], root / "theirs", {}, *FLAGS) as theirs,
        server(OURS, root / "ours", {}, *FLAGS) as ours,
    ):
        yield ours, theirs


def write(program, name, entry):
    symbols = ["", "__name__", name, "a", "b" * 127]
    body = V2["Request"](symbols=symbols, timeseries=[{"labels_refs": [1, 2], **entry}]).SerializeToString()
    headers = {"Content-Type": f"application/x-protobuf;proto={MESSAGE}", "Content-Encoding": "snappy"}
    with closing(http.client.HTTPConnection(program.address, timeout=60)) as connection:
        connection.request("POST", "/api/v1/write", pack(body), headers)
        reply = connection.getresponse()
        reply.read()
    kinds = "Samples", "Histograms", "Exemplars"
    return reply.status, [reply.getheader(f"X-Prometheus-Remote-Write-{kind}-Written") for kind in kinds]


@pytest.mark.parametrize("name", CASES)
def test_replies_and_stored_data_are_equal(name, servers):
    ours, theirs = servers
    for entry in CASES[name]:
        assert write(ours, name, entry) == write(theirs, name, entry), entry
    form = {"query": f"{name}[1m]", "time": NOW // 1000 + 1}
    assert ours.api("query", form)["data"] == theirs.api("query", form)["data"]
    form = {"query": name}
    assert ours.api("query_exemplars", form)["data"] == theirs.api("query_exemplars", form)["data"]


def test_a_sample_out_of_order_within_a_request_is_not_counted_as_written(servers):
    """Both drop it without an error, but Prometheus counts it."""
    replies = [write(program, "within", floats(1, 3, 2)) for program in servers]
    assert replies == [(204, ["2", "0", "0"]), (204, ["3", "0", "0"])]
    ours, theirs = (program.api("query", {"query": "within[1m]", "time": NOW // 1000 + 1}) for program in servers)
    assert ours["data"] == theirs["data"]
