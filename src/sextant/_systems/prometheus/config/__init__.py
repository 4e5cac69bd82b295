"""The ``prometheus.yml`` configuration: strict parsing with Prometheus' error messages, and redacted output.

The scrape sections are in ``promlib``. Upstream counterpart: Prometheus' ``config``.
"""
