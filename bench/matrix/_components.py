"""How each processor and connector is configured. Its signals, and so its rows, come from its factory."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from bench.collector._pipelines import PIPELINES
from bench.matrix._otlp import METRIC_TYPES


@dataclass(frozen=True, slots=True)
class Use:
    """One configuration of a component."""

    config: Mapping[str, Any] = field(default_factory=dict)
    metrics: Sequence[str] = tuple(METRIC_TYPES)
    """The inputs of metrics that it acts on."""
    only: str = ""
    """The signal that the configuration is about, if not all of the component's."""
    is_delta: bool = False
    delay: float = 0.0
    """How many seconds it can hold data back."""
    is_periodic: bool = False
    """Whether a timer decides how many items come out."""
    ignored: Sequence[str] = ()
    """Fields and attributes that come from the clock or name the build."""


WITHOUT_ROW = {
    **dict.fromkeys(("k8s_lineage", "python", "wasm"), "the original has none"),
    "k8s_attributes": "the peer lacks it, since it needs an unreleased version of OpenTelemetry's SDK",
    "log_dedup": "the peer lacks it, since its module was not available in the peer's version",
    "resource_detection": "the peer lacks it, since it needs Go 1.26.9 and the other peers do not",
}
_TIMES = ("time_unix_nano", "start_time_unix_nano")
_ADDITIVE = ("sum", "histogram", "exponential_histogram")
_AGGREGATED = ("gauge", "sum", "histogram", "exponential_histogram-aligned")
"""otelcol 0.166 misplaces buckets when it adds exponential histograms with different offsets."""
_CONTEXTS = {"trace": "span", "log": "log", "metric": "datapoint"}
_PERIOD, _AFTER_PERIOD = "500ms", 0.6
_ACTIONS = [
    {"key": "environment", "value": "prod", "action": "upsert"},
    {"key": "pod", "action": "hash"},
    {"key": "session.token", "action": "delete"},
]
_SOME = 'IsMatch(ITEM.attributes["http.route"], "/(r1|cart|healthz)")'
_STATEMENTS = (
    'set(ITEM.attributes["service"], resource.attributes["service.name"])',
    'replace_pattern(ITEM.attributes["http.route"], "^/api", "")',
    f'set(ITEM.attributes["watched"], true) where {_SOME}',
)
_COUNTED = {"conditions": ['attributes["pod"] != "shop-1"'], "attributes": [{"key": "http.route"}]}


def _of_items(suffix: str, *lines: str) -> dict[str, list[str]]:
    return {f"{signal}_{suffix}": [line.replace("ITEM", item) for line in lines] for signal, item in _CONTEXTS.items()}


def _of_metrics(statement: str, *metrics: str) -> Use:
    return Use({"metric_statements": [{"context": "metric", "statements": [statement]}]}, metrics, only="metrics")


def _operation(**operation: Any) -> dict[str, Any]:
    return {"transforms": [{"include": ".*", "match_type": "regexp", "action": "update", "operations": [operation]}]}


PROCESSORS = {
    "attributes": Use({"actions": _ACTIONS}),
    "batch": Use({"send_batch_size": 1200, "send_batch_max_size": 1200, "timeout": "100ms"}, delay=0.15),
    "cumulative_to_delta": Use({}, (*_ADDITIVE, "sum-churn")),
    "delta_to_cumulative": Use({}, (*_ADDITIVE, "sum-churn"), is_delta=True),
    "delta_to_rate": Use({"metrics": [f"requests.{number}" for number in range(10)]}, ("sum",), is_delta=True),
    "filter": Use(_of_items("conditions", _SOME)),
    "groupbyattrs": Use({"keys": ["http.route"]}),
    "interval": Use({"interval": _PERIOD}, delay=_AFTER_PERIOD, is_periodic=True),
    "memory_limiter": Use({"check_interval": "1s", "limit_mib": 4000}),
    "metric_start_time": Use(
        {"strategy": "subtract_initial_point"}, [f"{name}-no-start" for name in (*_ADDITIVE, "summary", "sum-churn")]
    ),
    "metrics_transform": Use(_operation(action="update_label", label="pod", new_label="replica")),
    "metrics_transform/aggregate": Use(
        _operation(action="aggregate_labels", label_set=["code"], aggregation_type="sum"), _AGGREGATED
    ),
    "probabilistic_sampler": Use({"sampling_percentage": 20, "hash_seed": 22}),
    "redaction": Use({"allow_all_keys": True, "blocked_values": ["token=[0-9a-f]+", "r1[0-9]"], "summary": "info"}),
    "resource": Use(PIPELINES["heavy"].processors["resource"]),
    "tail_sampling": Use(PIPELINES["tail_sampling"].processors["tail_sampling"], delay=2.2),
    "transform": Use(_of_items("statements", *_STATEMENTS)),
    "transform/aggregate": _of_metrics('aggregate_on_attributes("sum", ["code"])', *_AGGREGATED),
    "transform/scale": _of_metrics("scale_metric(0.001)", "sum", "histogram"),
    "transform/events": Use({"trace_statements": ['set(span.attributes["events"], Len(span.events))']}, only="traces"),
    "transform/json": Use(PIPELINES["json-logs"].processors["transform"], only="logs"),
}
"""By type, or by ``TYPE/VARIANT``."""
CONNECTORS = {
    "count": Use({items: {"seen": _COUNTED} for items in ("spans", "logs", "datapoints")}, ignored=_TIMES),
    "forward": Use(),
    "otlp_json": Use(),
    "routing": Use(),  # its table names pipelines: see routing_table
    "service_graph": Use(
        {"metrics_flush_interval": _PERIOD, "dimensions": ["http.method"]},
        delay=_AFTER_PERIOD,
        is_periodic=True,
        ignored=_TIMES,
    ),
    "span_metrics": Use(
        {"metrics_flush_interval": _PERIOD, **(PIPELINES["span_metrics"].span_metrics or {})},
        delay=2 * _AFTER_PERIOD,  # a new series is first exported as zero
        is_periodic=True,
        ignored=(*_TIMES, "collector.instance.id"),
    ),
}


def routing_table(signal: str, pipeline: str) -> dict[str, Any]:
    """Route some of the items, and drop the others."""
    context = _CONTEXTS[signal.removesuffix("s")]
    return {"table": [{"context": context, "condition": _SOME.replace("ITEM.", ""), "pipelines": [pipeline]}]}
