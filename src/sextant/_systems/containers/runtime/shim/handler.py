"""A runtime handler backed by a containerd shim binary."""

import sys
from pathlib import Path

from sextant._systems.containers.runtime.tasks.runc import Runc

_ADAPTER = str(Path(__file__).with_name("adapter.py"))
"""A path, since a pod's monitor runs it, whose environment may lead to the package of another release."""


class ShimHandler(Runc):
    """A runtime handler for a containerd shim.

    It calls the shim through ``runtime.shim.adapter``, which has runc's CLI.
    """

    is_native = False

    def _argv(self, log: Path | None, *rest: str) -> list[str]:
        return [sys.executable, "-P", _ADAPTER, *super()._argv(log, *rest)]


def shim_program(name: str) -> str:
    """Map a runtime type to its shim binary: ``io.containerd.kata.v2`` to ``containerd-shim-kata-v2``.

    A path is returned unchanged.
    """
    return name if "/" in name else "-".join(["containerd-shim", *name.split(".")[-2:]])
