"""``python -m sextant`` is the ``sextant`` command."""

import os

if __name__ == "__main__" and "WATCHDOG_USEC" in os.environ:  # first, since an import can hang too
    import faulthandler

    from sextant._cluster.sdnotify import DUMP_SIGNAL

    faulthandler.enable()
    faulthandler.register(DUMP_SIGNAL)

from sextant._tools.cli import launch

if __name__ == "__main__":
    launch()
