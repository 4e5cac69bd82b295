"""The tail sampling policies that inspect a trace's spans, such as latency, attributes and status."""

import logging
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.ottl.conditions import read_conditions
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.values import Value
from sextant._systems.collector.ottl.walk import span_events, spans
from sextant._systems.collector.processors.tail_sampling.policy_config import (
    BooleanAttribute,
    Latency,
    NumericAttribute,
    OttlCondition,
    StatusCode,
    StringAttribute,
    TraceState,
)
from sextant._systems.collector.processors.tail_sampling.trace import AnyTrace, Decision, Policy, decision_if

_CODES: Final = {"UNSET": 0, "OK": 1, "ERROR": 2}
_CACHED_VALUES: Final = 128
_MILLISECOND: Final = 1_000_000
_STATE_LIMIT: Final = 256
_INT64: Final = (-(1 << 63), (1 << 63) - 1)


def latency(config: Latency) -> Policy:
    """Build the ``latency`` policy. A trace's duration runs from its earliest span start to its latest span end."""
    least = (config.threshold_ms + 1) * _MILLISECOND
    beyond = (config.upper_threshold_ms + 1) * _MILLISECOND if config.upper_threshold_ms else 1 << 64

    def decide(trace: AnyTrace) -> Decision:
        for extent in trace.extents():
            if least <= extent < beyond:
                return Decision.SAMPLED
        return Decision.NOT_SAMPLED

    return decide


def numeric_attribute(config: NumericAttribute) -> Policy:
    """Build the ``numeric_attribute`` policy, which tests an integer attribute against a range.

    Raises:
        ValueError: neither bound is set.

    """
    if not config.min_value and not config.max_value:
        raise ValueError("at least one of min_value or max_value must be set")
    least, maximum = config.min_value or _INT64[0], config.max_value or _INT64[1]

    def meets(value: Value) -> bool:
        return least <= (value if type(value) is int else 0) <= maximum

    return _attribute(config.key, meets, is_inverted=config.invert_match)


def boolean_attribute(config: BooleanAttribute) -> Policy:
    return _attribute(config.key, lambda value: (value is True) == config.value, is_inverted=config.invert_match)


def string_attribute(config: StringAttribute) -> Policy:
    """Build the ``string_attribute`` policy, which matches exact values or regular expressions.

    Raises:
        ValueError: a regular expression is invalid.

    """
    if not config.enabled_regex_matching:
        values = frozenset(config.values) - {""}
        return _attribute(config.key, lambda value: value in values, is_inverted=config.invert_match, of_type=str)
    patterns = [_pattern(text) for text in config.values]

    @lru_cache(config.cache_max_size if config.cache_max_size > 0 else _CACHED_VALUES)
    def finds(text: str) -> bool:
        return bool(text) and any(pattern.search(text) for pattern in patterns)

    return _attribute(config.key, finds, is_inverted=config.invert_match, of_type=str)


def _pattern(text: str) -> Regex:
    try:
        return Regex(text)
    except PatternError as error:
        raise ValueError(f"invalid regex `{text}`: {error}") from error


def _attribute(key: str, meets: Callable[[Any], bool], *, is_inverted: bool, of_type: type[Any] = object) -> Policy:
    """Return a policy that samples a trace if the attribute ``key`` of any resource or span satisfies ``meets``.

    With ``is_inverted``, it samples if none does.
    """

    def decide(trace: AnyTrace) -> Decision:
        for value in trace.attribute_values(key):
            if isinstance(value, of_type) and meets(value):
                return decision_if(not is_inverted)
        return decision_if(is_inverted)

    return decide


def status_code(config: StatusCode) -> Policy:
    """Return a policy that samples a trace if any span has one of the status codes.

    Raises:
        ValueError: there is no code, or an unknown one.

    """
    if not config.status_codes:
        raise ValueError("expected at least one status code to filter on")
    for name in config.status_codes:
        if name not in _CODES:
            raise ValueError(f'unknown status code "{name}", supported: OK, ERROR, UNSET')
    codes = {_CODES[name] for name in config.status_codes}
    return lambda trace: decision_if(not codes.isdisjoint(trace.status_codes()))


def trace_flags(trace: AnyTrace) -> Decision:
    """Sample a trace if any span has the sampled flag."""
    return decision_if(any(span.flags & 1 for span in trace.spans()))


def trace_state(config: TraceState) -> Policy:
    """Build the ``trace_state`` policy, which samples a trace if any span's trace state has a configured value."""
    wanted = {f"{config.key}={value}" for value in config.values if value and len(config.key + value) < _STATE_LIMIT}

    def decide(trace: AnyTrace) -> Decision:
        return decision_if(
            any(member.strip() in wanted for span in trace.spans() for member in span.trace_state.split(","))
        )

    return decide


def ottl_condition(config: OttlCondition, environment: Environment, logger: logging.Logger) -> Policy:
    """Return a policy that samples a trace if any span or span event meets an OTTL condition.

    Raises:
        ValueError: there is no condition, or one is wrong.

    """
    if not config.span and not config.spanevent:
        raise ValueError("expected at least one OTTL condition to filter on")
    of_spans, of_events = (
        read_conditions(context, texts, environment, config.error_mode, logger)
        for context, texts in (("span", config.span), ("spanevent", config.spanevent))
    )

    def decide(trace: AnyTrace) -> Decision:
        if of_spans and any(of_spans.matches(context) for context in spans(trace.message)):
            return Decision.SAMPLED
        return decision_if(
            bool(of_events) and any(of_events.matches(context) for context in span_events(trace.message))
        )

    return decide
