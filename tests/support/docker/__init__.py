"""Sextant's Docker engine and the real one for tests: a ``client``, stand-in ``images`` and the ``engines``."""
