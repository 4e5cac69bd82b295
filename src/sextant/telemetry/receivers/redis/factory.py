"""The factory of the receiver ``redis``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.redis.receiver import Redis, RedisConfig

FACTORY = receiver("redis", RedisConfig, Redis, {Signal.METRICS: Stability.BETA})
