"""Our collector and the real one give the same output for the processors that rewrite or track metrics."""

from pathlib import Path
from random import Random

import pytest

from sextant._systems.collector.component import Signal
from sextant._tools.testkit.telemetry_data import payload
from tests.conformance.otelcol.test_same_output import Case, difference, outputs
from tests.support.collectors import ORIGINAL, OURS, needs_otelcol
from tests.support.effort import scaled

pytestmark = [needs_otelcol, pytest.mark.slow, pytest.mark.timeout(600)]
SECOND = 10**9
DELTA, CUMULATIVE = 1, 2


def point(kind: str, value: int, **more) -> dict:
    totals = {"count": value, "sum": value * 1.5}
    return (
        more
        | {
            "int": {"as_int": value},
            "double": {"as_double": value + 0.5},
            "histogram": {
                **totals,
                "min": 1 / value,
                "max": value,
                "explicit_bounds": [1],
                "bucket_counts": [1, value - 1],
            },
            "exponential_histogram": {
                **totals,
                "scale": 1,
                "zero_count": 1,
                "positive": {"offset": 1, "bucket_counts": [value // 2, value - value // 2 - 1]},
            },
            "summary": {**totals, "quantile_values": [{"quantile": 0.5, "value": 2}]},
        }[kind]
    )


def metrics(temporality: int, *rows: tuple[int, dict]) -> bytes:
    """Return a metric of every type, with a point for each row: its value and its other fields."""
    kinds = {"gauge": "double", "ints": "int", "doubles": "double", "updown": "int"}
    kinds |= {name: name for name in ("histogram", "exponential_histogram", "summary")}
    found = []
    for name, kind in kinds.items():
        field = "sum" if name in ("ints", "doubles", "updown") else name
        data = {"data_points": [point(kind, value, **more) for value, more in rows]}
        data |= {} if field in ("gauge", "summary") else {"aggregation_temporality": temporality}
        data |= {"is_monotonic": name != "updown"} if field == "sum" else {}
        found.append({"name": name, "unit": "s", "description": "about", field: data})
    return payload(Signal.METRICS, found, {"service.name": "shop"}, {"name": "library"}).data


def times(start: int, end: int, **attributes) -> dict:
    return {"start_time_unix_nano": start * SECOND, "time_unix_nano": end * SECOND, "attributes": attributes}


def tracked() -> list[tuple[str, dict, bytes]]:
    deltas = [
        (3, times(1, 2)),
        (4, times(2, 4)),
        (5, times(6, 8)),
        (6, times(6, 7)),
        (7, times(0, 9)),
        (8, times(9, 9)),
    ]
    cases = [("delta_to_cumulative", {}, metrics(one, *deltas)) for one in (DELTA, CUMULATIVE)]
    names = {"metrics": ["ints", "doubles", "updown", "gauge", "histogram"]}
    cases += [("delta_to_rate", names, metrics(one, *deltas)) for one in (DELTA, CUMULATIVE)]
    started = payload(
        Signal.METRICS, [{"name": "process_start_time_seconds", "gauge": {"data_points": [{"as_double": 5.5}]}}]
    )
    for strategy in ("true_reset_point", "subtract_initial_point", "start_time_metric"):
        for start in (lambda _: 0, lambda end: end, lambda _: 3):
            rows = [(value, times(start(end), end)) for end, value in enumerate((5, 8, 9, 3, 7, 12), 10)]
            request = started.data + b"".join(metrics(CUMULATIVE, row) for row in rows)
            cases.append(("metric_start_time", {"strategy": strategy}, request))
        cases.append(("metric_start_time", {"strategy": strategy}, started.data + metrics(DELTA, *deltas[:4])))
    bare = {"name": "ints", "sum": {"aggregation_temporality": DELTA, "data_points": [point("int", 4, **times(1, 3))]}}
    units = [{**bare, "unit": unit} for unit in ("", "1", "By", "{call}", "By/s")]
    return [*cases, ("delta_to_rate", names, payload(Signal.METRICS, units).data)]


def transformed() -> list[tuple[str, dict, bytes]]:
    rows = [(3, times(1, 2, a="x", b="1")), (4, times(1, 2, a="y", b="1")), (8, times(1, 2, a="z", b="1"))]
    rows += [(9, times(0, 2, a="x", b="2")), (5, times(1, 3, a="y", b="2"))]
    operations = [
        {"action": "add_label", "new_label": "c", "new_value": "v"},
        {"action": "add_label", "new_label": "a", "new_value": "v"},
        {"action": "update_label", "label": "a", "new_label": "c", "value_actions": [{"value": "x", "new_value": "w"}]},
        {"action": "update_label", "label": "a", "new_label": "b"},
        {"action": "delete_label_value", "label": "a", "label_value": "x"},
        {"action": "toggle_scalar_data_type"},
        {"action": "experimental_scale_value", "experimental_scale": 2.5},
        {"action": "experimental_scale_value", "experimental_scale": 0.001},
        {"action": "aggregate_labels", "label_set": [], "aggregation_type": "sum"},
        {"action": "aggregate_label_values", "label": "a", "aggregated_values": ["x", "y"], "new_value": "w"}
        | {"aggregation_type": "sum"},
        *(
            {"action": "aggregate_labels", "label_set": ["b"], "aggregation_type": name}
            for name in ("sum", "mean", "min", "max", "median")
        ),
    ]
    every = {"include": ".*", "match_type": "regexp", "action": "update"}
    some = every | {"experimental_match_labels": {"b": "1"}}
    transforms = [selection | {"operations": [operation]} for selection in (every, some) for operation in operations]
    transforms += [
        {"include": "ints", "action": "update", "new_name": "n"},
        {"include": "^(.)(?P<rest>.*)s$", "match_type": "regexp", "action": "update", "new_name": "${rest}.${1}"},
        some | {"new_name": "n"},
        some | {"action": "insert", "new_name": "n", "operations": operations[:1]},
        every | {"action": "group", "group_resource_labels": {"g": "1"}},
        some | {"action": "group", "group_resource_labels": {"g": "1"}},
        every | {"action": "combine", "new_name": "n", "aggregation_type": "sum"},
        every
        | {
            "include": "^(?P<kind>int|double)(s)$",
            "action": "combine",
            "new_name": "n",
            "submatch_case": "upper",
            "aggregation_type": "sum",
        },
        some | {"include": "^(int|double)s$", "action": "combine", "new_name": "n", "aggregation_type": "max"},
    ]
    cases = [("metrics_transform", {"transforms": [one]}, metrics(CUMULATIVE, *rows)) for one in transforms]
    return [*cases, ("metrics_transform", {"transforms": [transforms[8]]}, metrics(DELTA, *rows))]


def random_values(rng: Random, kind: str, level: int, *, is_steady: bool) -> dict:
    """Return values that mostly grow with ``level``. Unless ``is_steady``, the layout of buckets varies too."""
    counts = [level * 100 + rng.randrange(1, 130) for _ in range(4)]
    totals = {"count": sum(counts), "sum": level + rng.random() * 1.5}
    extremes = {name: rng.random() for name in ("min", "max") if rng.random() < 0.9}
    if kind == "sum":
        return {"as_int": counts[0] - 500} if is_steady or rng.random() < 0.9 else {}
    if kind == "gauge":
        return {"as_double": totals["sum"]}
    if kind == "summary":
        return totals | {"quantile_values": [{"value": 1}, {"quantile": 0.9, "value": level}]}
    if kind == "histogram":
        bounds = [1, 2, 3 if is_steady or rng.random() < 0.9 else 4]
        return totals | extremes | {"explicit_bounds": bounds, "bucket_counts": counts}
    offset = -2 if is_steady or level < 5 else rng.choice([-2, -2, -1, 300])
    layout = {"scale": 3} if is_steady else {"scale": 3 - level // 7, "zero_threshold": 0.01 * (level == 9)}
    sides = {"positive": {"offset": offset, "bucket_counts": counts[:2]}, "negative": {"bucket_counts": counts[2:3]}}
    return totals | extremes | layout | sides | {"zero_count": counts[3] if is_steady else level}


def random_streams(rng: Random, temporality: int, *, is_steady: bool) -> bytes:
    """Return ten points of four streams of each type. The order of attributes varies, also within maps."""

    def shuffled(**attributes) -> dict:
        return dict(rng.sample(list(attributes.items()), len(attributes)))

    requests = []
    for level in range(10):
        found = []
        for kind in ("gauge", "sum", "histogram", "exponential_histogram", "summary"):
            points = []
            for number in range(4):
                attributes = shuffled(a=str(number), b=number // 3, c=shuffled(x=1, y=[2.5]))
                values = random_values(rng, kind, level, is_steady=is_steady)
                points.append(values | times(level if temporality == DELTA else 0, level + 1, **attributes))
            data = {"data_points": points} | ({"is_monotonic": True} if kind == "sum" else {})
            data |= {} if kind in ("gauge", "summary") else {"aggregation_temporality": temporality}
            found.append({"name": kind, kind: data})
        requests.append(payload(Signal.METRICS, found, shuffled(host="h", zone="z")).data)
    return b"".join(requests)


def randomized(rng: Random) -> list[tuple[str, dict, bytes]]:
    deltas, totals = (random_streams(rng, one, is_steady=False) for one in (DELTA, CUMULATIVE))
    steady = random_streams(rng, CUMULATIVE, is_steady=True)
    statements = [
        *(f'aggregate_on_attributes("{name}", ["b", "c"])' for name in ("sum", "mean", "min", "max", "median")),
        'aggregate_on_attribute_value("sum", "a", ["0", "1"], "low") where name != "summary"',
        *("scale_metric(0.3)", "extract_count_metric(true)", "extract_sum_metric(false)", "extract_avg_metric()"),
        *("extract_percentile_metric(90.0)", "convert_summary_quantile_val_to_gauge()"),
    ]
    groups = [{"context": "metric", "error_mode": "silent", "statements": [one]} for one in statements]
    return [
        ("delta_to_cumulative", {}, deltas),
        ("delta_to_cumulative", {"max_streams": 6}, deltas),
        ("interval", {}, deltas),
        ("interval", {}, totals),
        ("cumulative_to_delta", {"initial_value": "keep"}, totals),
        ("metric_start_time", {}, steady),
        ("metric_start_time", {"strategy": "subtract_initial_point"}, steady),
        *(("transform", {"metric_statements": [group]}, steady) for group in groups),
    ]


async def test_the_same_metrics_come_out(tmp_path: Path) -> None:
    given = [*tracked(), *transformed(), *(case for seed in range(scaled(2)) for case in randomized(Random(seed)))]
    cases = [Case("processors", type_, config, Signal.METRICS, Signal.METRICS, data) for type_, config, data in given]
    theirs = await outputs(ORIGINAL, cases, tmp_path / "theirs.yaml")
    ours = await outputs(OURS, cases, tmp_path / "ours.yaml")
    theirs = [[item for item in one if "point" in item] for one in theirs]  # we drop a metric without points
    titles = [f"{number} {case.type} {case.config}" for number, case in enumerate(cases)]
    if differences := "".join(map(difference, titles, theirs, ours, strict=False)):
        pytest.fail(differences, pytrace=False)
    assert all(theirs)
