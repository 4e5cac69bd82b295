"""OpenTelemetry SDK configuration for pods. Upstream counterpart: the OpenTelemetry Operator's SDK injection."""
