"""The ``jaeger`` receiver."""
