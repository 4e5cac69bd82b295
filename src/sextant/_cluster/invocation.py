"""Building ``sextant`` command lines for messages, so that users can paste them."""

import sys
from pathlib import Path

from sextant._cluster.layout import Layout, default_data_dir
from sextant._shared.foundation.platform.launchers import EXECUTABLE_SUFFIX, shell_line
from sextant._shared.foundation.platform.processes import which

_NAME = "sextant"


def to_type(*words: str, layout: Layout | None = None) -> str:
    """Format a ``sextant`` command line for the user to paste.

    ``--data-dir`` is added unless ``layout`` is the default data directory.
    """
    data = ["--data-dir", str(layout.root)] if layout and layout.root.resolve() != default_data_dir().resolve() else []
    return shell_line([*_own_name(), *words, *data])


def _own_name() -> list[str]:
    """Return ``sextant`` if the PATH resolves to this executable, else its shortest path."""
    own = Path(sys.executable).with_name(_NAME + EXECUTABLE_SUFFIX)
    if not own.exists():
        return [sys.executable, "-m", _NAME]
    found = which(_NAME)
    if found is not None and Path(found).samefile(own):
        return [_NAME]
    here = Path.cwd()
    if own.parent == here:
        return [f"./{_NAME}"]
    return [str(own.relative_to(here) if own.is_relative_to(here) and here != Path("/") else own)]


def forget_advice(layout: Layout | None = None) -> str:
    """Return the quoted command ``forget`` for a message that advises it, with the data that it costs."""
    return f"'{to_type('forget', layout=layout)}' (which also deletes the machine's volumes and snapshots)"
