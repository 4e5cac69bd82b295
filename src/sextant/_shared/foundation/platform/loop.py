"""The event loop.

Windows runs asyncio's default, the proactor loop: the selector loop starts no subprocesses there, and takes only 512
sockets. A proactor reports completed operations rather than readiness, so it has no ``add_reader``.
"""

import asyncio
import select
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

HAS_ADD_READER: Final = sys.platform != "win32"


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return a loop of uvloop if that is installed, and otherwise asyncio's default."""
    try:
        import uvloop  # noqa: PLC0415 - optional, and slow to load
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


async def readable(sock: socket.socket) -> None:
    """Wait until a socket may have data or a pending connection. Nothing is consumed, so cancelling loses nothing."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    if not HAS_ADD_READER:
        with _selecting_thread(sock, lambda: loop.call_soon_threadsafe(ready.set)):
            await ready.wait()
        return
    loop.add_reader(sock, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(sock)


@contextmanager
def _selecting_thread(sock: socket.socket, notify: Callable[[], object]) -> Iterator[None]:
    """Have a thread call ``notify`` once ``sock`` is readable. The thread ends with the block."""
    # A socket pair is a TCP connection on Windows, and each would leave a port in TIME_WAIT.
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as wakeup:
        wakeup.bind(("127.0.0.1", 0))
        wakeup.connect(wakeup.getsockname())

        def wait() -> None:
            try:
                select.select([sock, wakeup], [], [])
            finally:
                notify()

        thread = threading.Thread(target=wait, name="select", daemon=True)
        thread.start()
        try:
            yield
        finally:
            wakeup.send(b"\0")
            thread.join()
