"""Prometheus' way of asking for metrics: finding targets, relabelling them, asking them in time, reading what they expose.

Serves the metrics system and the collector's prometheus receiver; both see only ``batch``.
Upstream counterpart: Prometheus' ``discovery``, ``scrape``, ``model`` and ``config`` for scrapes.
"""
