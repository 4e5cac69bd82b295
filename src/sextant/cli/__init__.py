"""The ``sextant`` command line: kubectl-style commands at the top level, and servers under ``sextant run``."""
