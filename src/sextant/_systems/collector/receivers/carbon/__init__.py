"""The ``carbon`` receiver, for Graphite's plaintext protocol."""
