"""Compiles PyYAML's regular expressions at their first use, instead of at import.

They take half of PyYAML's import time, and its C parser, which Sextant reads with, needs none of them. This wraps
``re.compile``, so only Sextant's own command turns it on, and never a program that imports Sextant.
"""

import re
import sys
from collections.abc import Callable
from functools import cache, partial
from typing import Any


class _DeferredPattern:
    """Has the attributes of a pattern. PyYAML only calls its patterns' methods."""

    def __init__(self, create: Callable[[], re.Pattern[str]]) -> None:
        self._compiled = cache(create)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._compiled(), name)


def defer_yaml_patterns() -> None:
    compile_now = re.compile

    def compile_pattern(pattern: Any, flags: int = 0) -> Any:
        caller = sys._getframe(1).f_globals.get("__name__", "")  # noqa: SLF001 - documented, despite its name
        if caller.startswith("yaml."):
            return _DeferredPattern(partial(compile_now, pattern, flags))
        return compile_now(pattern, flags)

    vars(re)["compile"] = compile_pattern
