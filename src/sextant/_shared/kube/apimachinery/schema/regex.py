"""Matches a schema's ``pattern`` with RE2, with the errors of Go's ``regexp`` and a limit on the work of a search.

CRD authors' patterns are untrusted. RE2 takes at worst the length of the text times the size of the pattern, and cannot
be interrupted. Where that product is large the search, which is usually quick, runs in a process that a timer ends.
"""

import math
import os
import re
import subprocess
import sys

from re2 import _re2

from sextant._shared.foundation.formats.go.regexp import go_wording
from sextant._shared.foundation.formats.regex import PatternError
from sextant._shared.foundation.platform.cpu_time import OUT_OF_CPU_TIME, cpu_time_limit

__all__ = ["PatternError", "Regex", "SearchLimitError"]

MAX_PATTERN_LENGTH = 10_000
MAX_VISITS = 100_000_000
"""The limit of that product for a search in this process; about a second."""
_MAX_CPU_SECONDS = 1.0
_CHILD = f"from {__name__} import _search_standard_input; _search_standard_input()"
_MAX_PROGRAM_BYTES = 32 << 20  # RE2 spells out each Unicode class in bytes, so ``\pL{1000}`` takes much room
_MAX_REPEAT = 1000
_SEPARATOR = b"\xff"  # never part of UTF-8
_ESCAPE = re.compile(r"\\Q.*?(?:\\E|\Z)|\\.", re.DOTALL)
_COUNT = re.compile(r"(\d{1,4}),?\}")


class SearchLimitError(Exception):
    """A regex search exceeded its work limit."""


class Regex:
    """A compiled pattern."""

    def __init__(self, pattern: str) -> None:
        if len(pattern) > MAX_PATTERN_LENGTH:
            raise PatternError("expression too large")
        options = _re2.RE2.Options()
        options.log_errors, options.never_capture, options.max_mem = False, True, _MAX_PROGRAM_BYTES
        self.pattern = pattern
        self._program = _re2.RE2(pattern.encode(errors="surrogatepass"), options)
        if not self._program.ok():
            raise PatternError(go_wording(self._program.error().decode(errors="replace")))
        if r"\C" in _ESCAPE.findall(pattern):  # any byte: RE2 has it, and Go does not
            raise PatternError(go_wording(r"invalid escape sequence: \C"))
        # A search has at most one thread for each character of the pattern, with its repetitions written out.
        copies = min(math.prod(int(count) or 1 for count in _COUNT.findall(pattern)), _MAX_REPEAT)
        self._max_threads: int = min(self._program.ProgramSize(), len(pattern) * copies)

    def search(self, text: str) -> bool:
        """Whether the pattern is found anywhere in ``text``.

        Raises:
            SearchLimitError: finding out takes too long.

        """
        data = text.encode(errors="surrogatepass")
        return (
            self._search_in_child(data) if len(text) * self._max_threads > MAX_VISITS else self.search_unlimited(data)
        )

    def search_unlimited(self, data: bytes) -> bool:
        return bool(self._program.Match(_re2.RE2.Anchor.UNANCHORED, data, 0, len(data))[0][0] >= 0)

    def _search_in_child(self, data: bytes) -> bool:
        request = self.pattern.encode(errors="surrogatepass") + _SEPARATOR + data
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        command = [sys.executable, "-P", "-c", _CHILD]
        child = subprocess.run(command, input=request, env=environment, stdout=subprocess.PIPE, check=False)  # noqa: S603
        if child.returncode == OUT_OF_CPU_TIME:
            raise SearchLimitError("the search takes too long")
        child.check_returncode()
        return child.stdout == b"True"


def _search_standard_input() -> None:
    """Print whether the pattern on standard input is found in the text after it, unless the time runs out."""
    pattern, _, data = sys.stdin.buffer.read().partition(_SEPARATOR)
    regex = Regex(pattern.decode(errors="surrogatepass"))
    with cpu_time_limit(_MAX_CPU_SECONDS):
        is_found = regex.search_unlimited(data)
    sys.stdout.write(str(is_found))
