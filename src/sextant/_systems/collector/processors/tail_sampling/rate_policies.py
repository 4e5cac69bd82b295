"""The rate-limiting, composite and probabilistic policies."""

from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.concurrency.token_bucket import TokenBucket
from sextant._systems.collector.processors.tail_sampling.policy_config import Composite, Probabilistic
from sextant._systems.collector.processors.tail_sampling.trace import AnyTrace, Decision, Policy, decision_if

_SALT: Final = "default-hash-seed"
_UINT64: Final = (1 << 64) - 1


def rate_limited(
    per_second: int, capacity: int, cost: Callable[[AnyTrace], int], monotonic: Callable[[], float]
) -> Policy:
    """Build a token bucket policy, which samples a trace if there are ``cost(trace)`` tokens left.

    Tokens refill at ``per_second``, up to ``capacity``; 0 means twice the rate. ``monotonic`` is the clock.
    """
    bucket = TokenBucket(capacity or 2 * per_second, per_second, monotonic())
    return lambda trace: decision_if(bucket.take(monotonic(), cost(trace)))


def probabilistic(config: Probabilistic) -> Policy:
    """Return a policy that decides by a hash of the trace id, so that all collectors decide the same."""
    salted = _hash((config.hash_salt or _SALT).encode(), 0xCBF29CE484222325)
    threshold = max(0, min(_UINT64, int(_UINT64 * (config.sampling_percentage / 100))))
    return lambda trace: decision_if(_hash(trace.id, salted) <= threshold)


def _hash(data: bytes, digest: int) -> int:
    """Continue a 64-bit FNV-1a hash from ``digest`` over ``data``."""
    for byte in data:
        digest = (digest ^ byte) * 0x100000001B3 & _UINT64
    return digest


def composite(config: Composite, parts: dict[str, Policy], now: Callable[[], float]) -> Policy:
    """Build the ``composite`` policy, whose sub-policies ``parts`` each have a budget of spans per second."""
    total = config.max_total_spans_per_second
    shares = {allocation.policy: allocation.percent for allocation in config.rate_allocation}
    allowed = {
        name: min(total, int(shares[name] / 100 * total if shares.get(name, 0) > 0 else total / len(parts)))
        for name in parts
    }
    second, used = 0, dict.fromkeys(parts, 0)

    def decide(trace: AnyTrace) -> Decision:
        nonlocal second, used
        if second != int(now()):
            second, used = int(now()), dict.fromkeys(parts, 0)
        for name, policy in parts.items():
            if policy(trace) is Decision.SAMPLED:
                spans = used[name] + trace.span_count
                if spans > allowed[name]:
                    return Decision.NOT_SAMPLED
                used[name] = spans
                return Decision.SAMPLED
        return Decision.NOT_SAMPLED

    return decide
