"""Translation of OTLP metrics to Prometheus series. Upstream counterpart: ``otlptranslator``."""
