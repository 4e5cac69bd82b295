"""Prometheus configuration as dataclasses: strict YAML decoding, and encoding with secrets redacted.

Used for scrape configurations and for all of ``prometheus.yml``. Error messages match Prometheus'. No I/O and no clock.
Upstream counterpart: go-yaml's strict mode with the types of ``prometheus/common/config`` and ``model``.
"""
