"""The ``zipkin`` receiver."""
