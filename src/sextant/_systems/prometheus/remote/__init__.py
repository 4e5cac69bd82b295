"""Remote storage: sending and receiving remote write 1.0 and 2.0, remote read, and OTLP ingestion.

Upstream counterpart: Prometheus' ``storage/remote``. The wire formats follow the published specifications.
"""
