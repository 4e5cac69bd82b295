"""The telemetry pipeline: an OpenTelemetry Collector that reads otelcol's configuration, with Python components.

``component`` explains how to write a component, and ``pdata.payload`` describes the data passed between them.
"""
