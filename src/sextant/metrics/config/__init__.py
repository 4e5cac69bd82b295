"""The ``prometheus.yml`` configuration: strict parsing with Prometheus' error messages, and redacted output.

The scrape sections are in ``sextant.prometheus``. Upstream counterpart: Prometheus' ``config``.
"""
