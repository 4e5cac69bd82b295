"""Compose's commands. Each is written beside the record that declares its flags.

A module is imported when it is first named, as in ``commands.logs.LOGS``, so that a command loads only its own code.
"""

from typing import TYPE_CHECKING

from sextant._tools.compose.lazy import submodule_importer

__all__ = [
    "build", "config", "copying", "events", "execute", "images", "lifecycle", "listing", "logs", "projects", "ps",
    "pull", "removing", "run", "stats", "up",
]  # fmt: skip

if TYPE_CHECKING:
    from sextant._tools.compose.commands import (
        build,
        config,
        copying,
        events,
        execute,
        images,
        lifecycle,
        listing,
        logs,
        projects,
        ps,
        pull,
        removing,
        run,
        stats,
        up,
    )
else:
    __getattr__ = submodule_importer(__name__, __all__)
