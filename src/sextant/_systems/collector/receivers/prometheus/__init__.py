"""The ``prometheus`` receiver, which scrapes targets as Prometheus does and emits OpenTelemetry metrics."""
