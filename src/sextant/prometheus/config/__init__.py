"""Settings of Prometheus as dataclasses: read from YAML strictly, in the original's words, and written back without secrets.

Serves the scrape part of a configuration and the whole of ``prometheus.yml``. Pure: reads no files, knows no time.
Upstream counterpart: go-yaml's strict mode with the types of ``prometheus/common/config`` and ``model``.
"""
