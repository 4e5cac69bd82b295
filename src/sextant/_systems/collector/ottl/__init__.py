"""The OpenTelemetry Transformation Language (OTTL): statements compiled to closures over OTLP messages.

The package does no I/O. Functions get the clock and randomness from the ``Environment``.
"""
