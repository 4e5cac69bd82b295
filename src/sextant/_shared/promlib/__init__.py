"""Shared Prometheus libraries: data model, configuration, service discovery, relabeling, scraping and parsing.

Shared by the metrics server and the Collector's prometheus receiver, which both consume ``model.batch``. Upstream
counterpart: Prometheus' ``discovery``, ``scrape``, ``model`` and the scrape part of ``config``.
"""
