"""The scheduler on a running cluster: caches in, attempts, bindings and reports out."""
