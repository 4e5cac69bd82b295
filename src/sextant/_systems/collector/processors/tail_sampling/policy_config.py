"""Configuration of tail sampling policies. Each type's settings are in a section of the same name."""

from typing import Any

import msgspec

from sextant._systems.collector.component import Config
from sextant._systems.collector.ottl.statements import ErrorMode


def _list() -> Any:
    return msgspec.field(default_factory=list)


class Latency(Config, frozen=True):
    """The ``latency`` policy. An ``upper_threshold_ms`` of 0 means no upper bound."""

    threshold_ms: int = 0
    upper_threshold_ms: int = 0


class NumericAttribute(Config, frozen=True):
    """The ``numeric_attribute`` policy. A bound of 0 means unbounded."""

    key: str = ""
    min_value: int = 0
    max_value: int = 0
    invert_match: bool = False


class Probabilistic(Config, frozen=True):
    """The ``probabilistic`` policy. Different salts make tiers of collectors decide independently."""

    hash_salt: str = ""
    sampling_percentage: float = 0.0


class StatusCode(Config, frozen=True):
    """The ``status_code`` policy: OK, ERROR or UNSET."""

    status_codes: list[str] = _list()


class StringAttribute(Config, frozen=True):
    """The ``string_attribute`` policy: exact values or regular expressions."""

    key: str = ""
    values: list[str] = _list()
    enabled_regex_matching: bool = False
    cache_max_size: int = 0
    invert_match: bool = False


class RateLimiting(Config, frozen=True):
    """A token bucket policy. The burst capacity defaults to twice the rate."""

    spans_per_second: int = 0
    burst_capacity: int = 0


class BytesLimiting(Config, frozen=True):
    """A token bucket policy. The burst capacity defaults to twice the rate."""

    bytes_per_second: int = 0
    burst_capacity: int = 0


class SpanCount(Config, frozen=True):
    """The ``span_count`` policy. A ``max_spans`` of 0 means no upper bound."""

    min_spans: int = 0
    max_spans: int = 0


class TraceState(Config, frozen=True):
    """The ``trace_state`` policy: a key and its accepted values."""

    key: str = ""
    values: list[str] = _list()


class BooleanAttribute(Config, frozen=True):
    """The ``boolean_attribute`` policy: a key and its value."""

    key: str = ""
    value: bool = False
    invert_match: bool = False


class OttlCondition(Config, frozen=True):
    """The ``ottl_condition`` policy: conditions on spans and span events, of which any one must hold."""

    error_mode: ErrorMode = ErrorMode.PROPAGATE
    span: list[str] = _list()
    spanevent: list[str] = _list()


class PlainPolicy(Config, frozen=True):
    """A policy without sub-policies."""

    name: str = ""
    type: str = ""
    latency: Latency = Latency()
    numeric_attribute: NumericAttribute = NumericAttribute()
    probabilistic: Probabilistic = Probabilistic()
    status_code: StatusCode = StatusCode()
    string_attribute: StringAttribute = StringAttribute()
    rate_limiting: RateLimiting = RateLimiting()
    bytes_limiting: BytesLimiting = BytesLimiting()
    span_count: SpanCount = SpanCount()
    trace_state: TraceState = TraceState()
    boolean_attribute: BooleanAttribute = BooleanAttribute()
    ottl_condition: OttlCondition = OttlCondition()


class Not(Config, frozen=True):
    """The ``not`` policy, which inverts its sub-policy's decision."""

    not_sub_policy: PlainPolicy = PlainPolicy()


class NegatablePolicy(PlainPolicy, frozen=True):
    """A plain policy or a ``not`` policy."""

    not_: Not = msgspec.field(default_factory=Not, name="not")


class And(Config, frozen=True):
    """The ``and`` policy, which samples a trace if all its sub-policies do."""

    and_sub_policy: list[NegatablePolicy] = _list()


class Drop(Config, frozen=True):
    """The ``drop`` policy, which drops a trace if all its sub-policies match it."""

    drop_sub_policy: list[NegatablePolicy] = _list()


class CompositePart(PlainPolicy, frozen=True):
    """A sub-policy of a ``composite`` policy, which gets a share of its rate."""

    and_: And = msgspec.field(default_factory=And, name="and")


class RateAllocation(Config, frozen=True):
    """A sub-policy's percentage of the rate. Those without an allocation get an equal share."""

    policy: str = ""
    percent: int = 0


class Composite(Config, frozen=True):
    """The ``composite`` policy: sub-policies that share a rate. The first that samples a trace decides."""

    max_total_spans_per_second: int = 0
    policy_order: list[str] = _list()
    composite_sub_policy: list[CompositePart] = _list()
    rate_allocation: list[RateAllocation] = _list()


class PolicyConfig(NegatablePolicy, frozen=True):
    """One entry of ``policies``: a top-level tail sampling policy of any type."""

    and_: And = msgspec.field(default_factory=And, name="and")
    drop: Drop = msgspec.field(default_factory=Drop)
    composite: Composite = msgspec.field(default_factory=Composite)
