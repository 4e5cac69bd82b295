"""A limit on processor time, for work that cannot be interrupted."""

import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

if sys.platform == "win32":
    OUT_OF_CPU_TIME: Final = 1816  # ERROR_NOT_ENOUGH_QUOTA
else:
    OUT_OF_CPU_TIME: Final = -signal.SIGPROF


@contextmanager
def cpu_time_limit(seconds: float) -> Iterator[None]:
    """End this process with the return code ``OUT_OF_CPU_TIME`` if the block uses more processor time.

    On Windows a thread keeps watch, so native code in the block must release the GIL.
    """
    if sys.platform == "win32":
        done = threading.Event()
        threading.Thread(target=_exit_at, args=(time.process_time() + seconds, done), daemon=True).start()
        try:
            yield
        finally:
            done.set()
    else:
        signal.signal(signal.SIGPROF, signal.SIG_DFL)
        signal.setitimer(signal.ITIMER_PROF, seconds)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)


def _exit_at(process_time: float, done: threading.Event) -> None:
    while not done.wait(0.05):
        if time.process_time() > process_time:
            os._exit(OUT_OF_CPU_TIME)
