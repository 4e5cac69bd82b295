"""OpenTelemetry instrumentation for pods. Upstream counterpart: the OpenTelemetry Operator's injection."""
