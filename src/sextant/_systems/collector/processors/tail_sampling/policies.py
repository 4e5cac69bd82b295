"""Compiles tail sampling policy configurations to decision functions."""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.processors.ottl_environment import environment
from sextant._systems.collector.processors.tail_sampling import conditions, rate_policies
from sextant._systems.collector.processors.tail_sampling.policy_config import (
    CompositePart,
    NegatablePolicy,
    PlainPolicy,
    PolicyConfig,
)
from sextant._systems.collector.processors.tail_sampling.trace import AnyTrace, Decision, Policy, decision_if


@dataclass(frozen=True, slots=True)
class NamedPolicy:
    """A compiled sampling policy with its configured name."""

    name: str
    decide: Policy
    is_drop: bool
    is_final: bool
    """Whether further spans cannot change its decision."""


class PolicyReader:
    """Builds policies from their configuration."""

    def __init__(self, clock: Clock, logger: logging.Logger) -> None:
        self._clock = clock
        self._logger = logger
        self._is_final = True

    def read(self, configs: Sequence[PolicyConfig]) -> list[NamedPolicy]:
        """Build the policies, with ``drop`` policies first.

        Raises:
            ValueError: a policy has a missing or duplicate name, an unknown type, or invalid settings.

        """
        policies: dict[str, NamedPolicy] = {}
        for config in configs:
            if not config.name:
                raise ValueError("policy name cannot be empty")
            if config.name in policies:
                raise ValueError(f'duplicate policy name "{config.name}"')
            self._is_final = True
            try:
                decide = self._any(config)
            except ValueError as error:
                raise ValueError(f'failed to create policy evaluator for "{config.name}": {error}') from error
            policies[config.name] = NamedPolicy(config.name, decide, config.type == "drop", self._is_final)
        return sorted(policies.values(), key=lambda policy: not policy.is_drop)

    def _any(self, config: PolicyConfig) -> Policy:
        if config.type == "and":
            return _all([self._negatable(part) for part in config.and_.and_sub_policy], Decision.SAMPLED)
        if config.type == "drop":
            return _all([self._negatable(part) for part in config.drop.drop_sub_policy], Decision.DROPPED)
        if config.type == "composite":
            parts = {part.name: self._part(part) for part in config.composite.composite_sub_policy}
            return rate_policies.composite(config.composite, parts, self._clock.monotonic)
        return self._negatable(config)

    def _part(self, config: CompositePart) -> Policy:
        if config.type == "and":
            return _all([self._negatable(part) for part in config.and_.and_sub_policy], Decision.SAMPLED)
        return self._plain(config)

    def _negatable(self, config: NegatablePolicy) -> Policy:
        if config.type != "not":
            return self._plain(config)
        inner = self._plain(config.not_.not_sub_policy)
        return lambda trace: decision_if(inner(trace) is Decision.NOT_SAMPLED)

    def _plain(self, config: PlainPolicy) -> Policy:
        monotonic = self._clock.monotonic
        rate, size, count = config.rate_limiting, config.bytes_limiting, config.span_count
        makers: dict[str, Callable[[], Policy]] = {
            "always_sample": lambda: lambda _: Decision.SAMPLED,
            "latency": lambda: conditions.latency(config.latency),
            "numeric_attribute": lambda: conditions.numeric_attribute(config.numeric_attribute),
            "probabilistic": lambda: rate_policies.probabilistic(config.probabilistic),
            "status_code": lambda: conditions.status_code(config.status_code),
            "string_attribute": lambda: conditions.string_attribute(config.string_attribute),
            "rate_limiting": lambda: rate_policies.rate_limited(
                rate.spans_per_second, rate.burst_capacity, lambda trace: trace.span_count, monotonic
            ),
            "bytes_limiting": lambda: rate_policies.rate_limited(
                size.bytes_per_second, size.burst_capacity, lambda trace: trace.size, monotonic
            ),
            "span_count": lambda: (
                lambda trace: decision_if(count.min_spans <= trace.span_count <= (count.max_spans or trace.span_count))
            ),
            "trace_state": lambda: conditions.trace_state(config.trace_state),
            "boolean_attribute": lambda: conditions.boolean_attribute(config.boolean_attribute),
            "ottl_condition": lambda: conditions.ottl_condition(
                config.ottl_condition, environment(self._clock), self._logger
            ),
            "trace_flags": lambda: conditions.trace_flags,
        }
        if config.type not in makers:
            raise ValueError(f"unknown sampling policy type {config.type}")
        if (
            config.type in {"rate_limiting", "bytes_limiting"}
            or (config.type == "latency" and config.latency.upper_threshold_ms)
            or (config.type == "span_count" and count.max_spans)
        ):
            self._is_final = False
        return makers[config.type]()


def _all(parts: Sequence[Policy], agreed: Decision) -> Policy:
    def decide(trace: AnyTrace) -> Decision:
        return Decision.NOT_SAMPLED if any(part(trace) is Decision.NOT_SAMPLED for part in parts) else agreed

    return decide
