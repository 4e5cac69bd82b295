"""The matrix has a row for everything in the product's tables, and it notices unequal output."""

import contextlib
from functools import cache
from types import SimpleNamespace
from typing import get_args, get_type_hints
from unittest.mock import MagicMock

import pytest

from bench.matrix import _components, _otlp, _promql, _reading, _remote_write, _scraping
from bench.matrix._outputs import compared, difference, of_otlp, of_remote_write
from bench.matrix._report import TOPICS, matches
from bench.matrix._runner import Cost, Group, run_groups, selected, timed
from bench.matrix._samples import KINDS
from bench.matrix._shapes import Shape, drawn
from bench.matrix.matrix import groups_of
from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.textparse.formats import Protocol, accept_header
from sextant._systems.collector.component import CONNECTOR, EXPORTER, PROCESSOR
from sextant._systems.prometheus.flags import Flags
from sextant._systems.prometheus.promql.syntax.functions import AGGREGATORS, FUNCTIONS
from sextant._systems.prometheus.promql.syntax.parser import _PRECEDENCE
from sextant._systems.prometheus.remote.read_handler import _FORMS
from sextant._systems.prometheus.web.builder import build_site

ROUTES_WITHOUT_ROW = {
    "operates or describes the server": "/- /admin /features /metrics /notifications /openapi.yaml /status /version",
    "describes targets and rules": "/alertmanagers /alerts /metadata /rules /scrape_pools /targets",
    "is about a query, and returns no samples": "/explain_query /format_query /parse_query",
    "is experimental, and returns no samples": "/search",
}


@cache
def rows(part):
    return {name: row for group in groups_of(part) for name, row in group.rows.items()}


def subjects(part):
    return {name.partition("/")[0] for name in rows(part)}


def test_every_function_and_operator_has_a_row():
    assert _promql.OPERATORS.keys() == _PRECEDENCE.keys()
    assert {*FUNCTIONS, *AGGREGATORS, *_promql.OPERATORS.values()} - subjects("promql") == set()


def test_every_processor_and_connector_has_a_row_or_a_reason():
    registry = Registry(BUILTIN_FACTORIES)
    types = {*registry.types(PROCESSOR), *registry.types(CONNECTOR)}
    without_row = types - subjects("collector")
    assert without_row == _components.WITHOUT_ROW.keys(), "each needs a row or a reason in bench/matrix/_components.py"


def test_every_route_of_the_metrics_server_has_a_row_or_a_reason():
    site = build_site(MagicMock(flags=Flags(), external_url=""))
    measured = {getattr(row, "target", None) for row in rows("metrics").values()}
    others = {path.removeprefix("/api/v1") for path in {*site.endpoints, *site.handlers} - measured}
    excused = " ".join(ROUTES_WITHOUT_ROW.values()).split()
    assert {path for path in others if not matches(path, *excused)} == set()
    assert [pattern for pattern in excused if not any(matches(path, pattern) for path in others)] == []


def test_every_format_has_rows():
    scraped = {protocol for protocol in Protocol if protocol.media_type in accept_header([protocol], "underscores")}
    assert {one.protocol for one in _scraping.FORMATS.values()} == scraped
    assert list(_remote_write.VERSIONS.values()) == Flags().texts(
        "web.remote-write-receiver.accepted-protobuf-messages"
    )
    assert _reading.READ_FORMS.keys() == _FORMS.keys()
    assert _otlp.METRIC_INPUTS.keys() >= _otlp.METRIC_TYPES.keys()
    settings = get_type_hints(Registry(BUILTIN_FACTORIES).get(EXPORTER, "otlphttp").config)
    assert tuple(_otlp.CONTENT_TYPES) == get_args(settings["encoding"])


def test_every_pattern_of_the_summary_finds_rows():
    names = [*rows("metrics"), *rows("collector")]
    assert len(names) == len(set(names))
    assert [one for many in TOPICS.values() for one in many if not any(matches(name, one) for name in names)] == []


@pytest.mark.parametrize("kind", ["floats", "native-exemplars", "churn"])
def test_both_versions_of_remote_write_carry_the_same_changing_samples(kind):
    def decoded(version, step):
        return of_remote_write(version, [_remote_write.request(version, "job", KINDS[kind], 20, [step])])

    assert compared([decoded("1.0", 3), decoded("2.0", 3)]) == ""
    assert compared([decoded("1.0", 3), decoded("2.0", 4)]) != ""


@pytest.mark.parametrize("name", ["logs", "gauge", "exponential_histogram-exemplars"])
def test_both_encodings_of_otlp_carry_the_same_changing_items(name):
    def decoded(encoding, step):
        return of_otlp(_otlp.signal_of(name), [_otlp.request(name, encoding, 20, step, Shape(is_distinct=True))])

    assert compared([decoded("proto", 0), decoded("json", 0)]) == ""
    assert compared([decoded("proto", 0), decoded("proto", 4)]) != ""


def test_only_rounding_is_no_difference():
    assert difference({"a": ["0.30000000000000004", float("nan")]}, {"a": ["0.3", float("nan")]}) == ""
    assert difference({"a": ["0.31"]}, {"a": ["0.3"]}) == "a: 0: '0.31', and the original has '0.3'"
    for ours, theirs in (("1800000000.001", "1800000000"), (10**18, 10**18 + 1), ([1], [1, 1]), ({}, {"a": 1})):
        assert difference(ours, theirs)
    assert compared([{}, {}]) == "the original's output is empty"


def test_rows_go_on_after_an_unequal_one_and_get_new_servers_after_an_error():
    starts = []

    async def measure(row, _shape):
        if row == "raises":
            raise RuntimeError("refused")
        return Cost([2.0, 0.1], [0, 0], 10), row

    def start(chosen):
        starts.append(chosen)
        return contextlib.nullcontext(measure)

    groups = [Group(start, {"a/1": "differs", "a/2": "raises", "b/1": "", "b/2": ""}), Group(start, {"c/2": ""})]
    results = list(run_groups(selected(groups, ["a", "*/1"]), "Part"))
    assert [one.failure for one in results] == ["unequal output: differs", "RuntimeError('refused')", ""]
    assert starts == [["differs", "raises", ""], [""]]
    assert (results[-1].ratio, "capped" in results[-1].how) == (20, True)
    with pytest.raises(SystemExit, match="no row matches 'd'"):
        selected(groups, ["a", "d"])


def test_a_row_draws_its_shape_from_the_seed_and_its_name():
    assert drawn("a", seed=1) == drawn("a", seed=1)
    by_seed = {drawn("a", seed=seed) for seed in range(1000)}
    assert len(by_seed) == 72
    assert by_seed == {drawn(f"row-{number}", seed=1) for number in range(1000)}


def test_rows_share_data_only_with_rows_of_their_shape_and_report_that_shape():
    loads = []

    def start(_rows):
        async def measure(_row, shape):
            shapes.add(shape)
            return Cost([1.0, 1.0], [0, 0], 1), ""

        loads.append(shapes := set())
        return contextlib.nullcontext(measure)

    groups = [Group(start, dict.fromkeys(f"row-{number}" for number in range(40)), "data")]
    hows = {one.scenario: one.how for one in run_groups(groups, "Part")}
    assert len(hows) == 40
    assert [len(shapes) for shapes in loads] in ([1] * 2, [1] * 3, [1] * 4)
    (alone,) = run_groups(selected(groups, ["row-7"]), "Part")
    assert alone.how == hows["row-7"]
    assert alone.how.endswith(f": {loads[-1].pop()}")


@pytest.mark.parametrize(
    "trait", [{"is_ipv6": True}, {"is_distinct": True}, {"has_owners": True}, {"lists": "long"}, {"value_length": 60}]
)
def test_each_trait_of_a_shape_changes_the_requests(trait):
    def requests(shape):
        written = _remote_write.request("1.0", "job", KINDS["floats"].shaped(shape), 20, [0])
        return {written, *(_otlp.request(name, "proto", 20, 0, shape) for name in ("sum", "traces", "logs"))}

    assert requests(Shape()).isdisjoint(requests(Shape(**trait)))


@pytest.mark.parametrize(("ours", "steps"), [(1 / 32, 4), (1.0, 2)])
async def test_steps_repeat_until_the_original_has_had_enough_or_ours_is_capped(ours, steps):
    servers = [SimpleNamespace(cpu=0, own_cpu=0, peak_mib=0, reset_peak=lambda: None) for _ in range(2)]

    async def step(_number):
        for server, seconds in zip(servers, (ours, 1 / 16), strict=True):
            server.cpu = server.own_cpu = server.cpu + seconds

    assert await timed(servers, step, warm_up=3) == Cost([steps * ours, steps / 16], [0, 0], steps)
