"""The Prometheus base: data model, configuration, service discovery, relabeling, scraping and exposition parsing.

Shared by the metrics server and the Collector's prometheus receiver, which both consume ``model.batch``. Upstream
counterpart: Prometheus' ``discovery``, ``scrape``, ``model`` and the scrape part of ``config``.
"""
