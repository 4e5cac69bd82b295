"""A program that speaks containerd's shim protocol, as a runtime handler."""

import sys
from pathlib import Path

from sextant.runtime.tasks.runc import Runc


class ShimHandler(Runc):
    """Drives the shim through ``sextant.runtime.shim.adapter``."""

    is_native = False

    def _argv(self, log: Path | None, *rest: str) -> list[str]:
        return [sys.executable, "-P", "-m", "sextant.runtime.shim.adapter", *super()._argv(log, *rest)]


def shim_program(name: str) -> str:
    """``containerd-shim-kata-v2`` for ``io.containerd.kata.v2``; a path stays as it is."""
    return name if "/" in name else "-".join(["containerd-shim", *name.split(".")[-2:]])
