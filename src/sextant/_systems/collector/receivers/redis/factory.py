"""The factory of the receiver ``redis``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.redis.receiver import Redis, RedisConfig

FACTORY = receiver("redis", RedisConfig, Redis, {Signal.METRICS: Stability.BETA})
