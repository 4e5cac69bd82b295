"""The command line, and the tools that stand on the systems: ``dev``, ``compose``, ``test``, ``plan`` and ``why``."""
