"""Detecting whether the hot modules are compiled with mypyc or run as plain Python."""

from importlib.util import find_spec

LIBRARY = "sextant__mypyc"
"""The shared library of all compiled modules; it exists only in a compiled installation."""


def code_form() -> str:
    return "pure Python" if find_spec(LIBRARY) is None else "compiled"
