"""Starts the drop-in programs that scripts call often, without the rest of the command line.

They parse their own arguments, so loading click and the other commands would only delay them.
"""

import atexit
import gc
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NoReturn

from sextant.foundation import exit_codes
from sextant.foundation.deferred_methods import defer_dataclass_methods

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
    defer_dataclass_methods()
    atexit.register(gc.freeze)  # which skips the interpreter's last collection
    try:
        from sextant.cluster.installed import installed

        factory = installed().get("program", name)
        program = factory.create(factory.default_config(), {"registry": installed()})
        sys.exit(program(arguments, serve_systems))
    except KeyboardInterrupt:
        sys.exit(exit_codes.INTERRUPTED)


def serve_systems(systems: Mapping[str, Any], *, log_format: str = "text", level: str = "info") -> int:
    """A program's ``Serve``. It loads what runs servers only if the program comes to serve."""
    from sextant.cluster import serve

    return serve.serve_systems(systems, log_format=log_format, level=level)
