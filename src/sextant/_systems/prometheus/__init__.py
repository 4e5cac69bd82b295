"""The metrics server: scraping, storage, PromQL and alerting. Upstream counterpart: Prometheus.

``Database`` reads stored samples without a server.
"""
