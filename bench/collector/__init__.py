"""The collector, beside otelcol."""
