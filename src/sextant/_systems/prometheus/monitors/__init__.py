"""ServiceMonitor, PodMonitor and PrometheusRule objects as scrape jobs and rule groups.

Upstream counterpart: prometheus-operator, with a Prometheus that selects all objects and denies file system access.
"""
