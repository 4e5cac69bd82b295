"""The ``statsd`` receiver, which aggregates StatsD measurements."""
