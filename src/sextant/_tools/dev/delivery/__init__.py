"""``sextant pipeline init``: the pipeline from a commit to a verified image in staging, for a Python or Go project."""
