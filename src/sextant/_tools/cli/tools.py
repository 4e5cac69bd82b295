"""Starts the drop-in programs that scripts call often, without the rest of the command line.

They parse their own arguments, so loading click and the other commands would only delay them.
"""

import atexit
import contextlib
import gc
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NoReturn

from sextant._shared.foundation import exit_codes

OWN_NAMES: Final = frozenset({"sextant", "sextant.exe", "__main__.py"})
_TOOLS: Final = frozenset({"promtool"})


def run_tool_if_named() -> None:
    """Run a tool and exit, if the process is ``sextant TOOL``, ``sextant run TOOL`` or a link with a tool's name."""
    words = [Path(sys.argv[0]).name, *sys.argv[1:]]
    if words[0] in OWN_NAMES:
        words = words[2:] if words[1:2] == ["run"] else words[1:]
    if words and words[0] in _TOOLS:
        _run(words[0], words[1:])


def _run(name: str, arguments: list[str]) -> NoReturn:
    codes: list[int] = []
    atexit.register(shorten_exit, codes)  # first, so that it runs last
    try:
        from sextant._cluster.installed import installed

        factory = installed().get("program", name)
        program = factory.create(factory.default_config(), {"registry": installed()})
        codes.append(program(arguments, serve_systems))
    except KeyboardInterrupt:
        sys.exit(exit_codes.INTERRUPTED)
    sys.exit(codes[0])


def shorten_exit(codes: list[int]) -> None:
    """Skip the interpreter's last collection and, given an exit code, all its teardown: a tenth of a short command."""
    gc.freeze()
    if codes:
        with contextlib.suppress(OSError, ValueError):  # the usual exit reports a stream that cannot be written
            for stream in filter(None, (sys.stdout, sys.stderr)):
                stream.flush()
            os._exit(codes[0])


def serve_systems(systems: Mapping[str, Any], *, log_format: str = "text", level: str = "info") -> int:
    """A program's ``Serve``. It loads what runs servers only if the program comes to serve."""
    from sextant._cluster import serve

    return serve.serve_systems(systems, log_format=log_format, level=level)
