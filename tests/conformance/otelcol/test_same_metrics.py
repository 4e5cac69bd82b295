"""Our collector and the real one give the same output for the processors that rewrite or track metrics."""

from pathlib import Path

import pytest

from sextant.telemetry.component import Signal
from sextant.testing.telemetry_data import payload
from tests.conformance.otelcol.test_same_output import Case, difference, outputs
from tests.support.collectors import ORIGINAL, OURS, needs_otelcol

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


async def test_the_same_metrics_come_out(tmp_path: Path) -> None:
    given = [*tracked(), *transformed()]
    cases = [Case("processors", type_, config, Signal.METRICS, Signal.METRICS, data) for type_, config, data in given]
    theirs = await outputs(ORIGINAL, cases, tmp_path / "theirs.yaml")
    ours = await outputs(OURS, cases, tmp_path / "ours.yaml")
    theirs = [[item for item in one if "point" in item] for one in theirs]  # we drop a metric without points
    titles = [f"{number} {case.type} {case.config}" for number, case in enumerate(cases)]
    if differences := "".join(map(difference, titles, theirs, ours)):
        pytest.fail(differences, pytrace=False)
    assert all(theirs)
