"""The ``python`` processor, which runs a Python function on each item."""
