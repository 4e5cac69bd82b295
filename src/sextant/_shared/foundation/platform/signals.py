"""Signal handlers that run in the event loop.

Windows delivers two signals, both from the console: Ctrl-C is SIGINT, and Ctrl-Break is treated here as SIGTERM.
"""

import asyncio
import signal
import sys
from collections.abc import Callable
from typing import Final

if sys.platform == "win32":
    SIGHUP: Final = 1
    SIGQUIT: Final = 3
    SIGKILL: Final = 9
    _DELIVERED_AS: Final[dict[int, tuple[int, ...]]] = {
        signal.SIGINT: (signal.SIGINT,),
        signal.SIGTERM: (signal.SIGTERM, signal.SIGBREAK),
    }
else:
    SIGHUP: Final = signal.SIGHUP
    SIGQUIT: Final = signal.SIGQUIT
    SIGKILL: Final = signal.SIGKILL


def add_handler(number: int, callback: Callable[..., object], *args: object) -> None:
    """Like the running loop's ``add_signal_handler``. A signal that the system lacks never arrives.

    Raises:
        RuntimeError: this is not the main thread. Windows and uvloop raise ValueError.

    """
    loop = asyncio.get_running_loop()
    if sys.platform == "win32":

        def handle(received: int, _frame: object) -> None:
            if loop.is_closed():  # elsewhere, closing a loop removes its handlers
                remove_handler(number)
                signal.raise_signal(received)
            else:
                loop.call_soon_threadsafe(callback, *args)

        for delivered in _DELIVERED_AS.get(number, ()):
            signal.signal(delivered, handle)
    else:
        loop.add_signal_handler(number, callback, *args)


def remove_handler(number: int) -> None:
    """Give a signal its default effect again."""
    if sys.platform == "win32":
        for delivered in _DELIVERED_AS.get(number, ()):
            signal.signal(delivered, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
    else:
        asyncio.get_running_loop().remove_signal_handler(number)


def is_ignored(number: int) -> bool:
    """Whether this process ignores a signal, as it does SIGHUP under ``nohup``."""
    return number in signal.valid_signals() and signal.getsignal(number) == signal.SIG_IGN
