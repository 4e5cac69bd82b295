"""Socket activation: holds a listening socket in a bare interpreter, and starts the server at the first connection.

Usage: python -I -S standby.py DESCRIPTOR COMMAND...

It imports nothing of Sextant, so an unopened console needs about 3 MiB and never wakes up.
"""

import os
import select
import sys


def _arm_watchdog() -> None:
    """Send the first ping, so that the supervisor restarts a server that hangs while it starts."""
    import contextlib  # noqa: PLC0415 - not in memory while it waits
    import socket  # noqa: PLC0415 - not in memory while it waits

    if address := os.environ.get("NOTIFY_SOCKET"):
        name = "\0" + address[1:] if address.startswith("@") else address
        # the server logs it if the supervisor cannot be reached
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.sendto(b"WATCHDOG=1", socket.MSG_DONTWAIT, name)


if __name__ == "__main__":
    waiting = select.poll()
    waiting.register(int(sys.argv[1]), select.POLLIN)
    try:
        waiting.poll()
    except KeyboardInterrupt:
        sys.exit(0)
    _arm_watchdog()
    os.execv(sys.argv[2], sys.argv[2:])  # noqa: S606 - the command that started this process
