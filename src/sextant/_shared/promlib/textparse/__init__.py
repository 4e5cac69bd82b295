"""Columnar parsers for the exposition formats: Prometheus text, OpenMetrics and delimited protobuf.

Each target has its own reader, which caches the previous scrape: while the same series arrive in the same order, only
the values are parsed. Any input is parsed or rejected in linear time and memory. No I/O and no clock. Upstream
counterpart: Prometheus' ``model/textparse`` and the scrape cache.
"""
