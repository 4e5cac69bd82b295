"""The ``nop`` receiver, which produces no data."""
