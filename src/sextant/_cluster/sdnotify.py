"""The service's side of sd_notify(3): readiness and watchdog messages to systemd, or to Sextant's own supervisor."""

import logging
import os
import signal
import socket

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every

DUMP_SIGNAL = signal.SIGUSR2
"""Makes a watched process write the stacks of all its threads to standard error."""

_STATUS_CHARACTERS = 1000  # of up to 4 bytes each: systemd drops a message of more than 4096 bytes

logger = logging.getLogger("sextant.run")


def status_line(text: str) -> str:
    """Return the ``STATUS=`` assignment for any text. It is one line, so the text cannot add assignments."""
    return "STATUS=" + "".join(letter if letter.isprintable() else " " for letter in text[:_STATUS_CHARACTERS])


class Notifier:
    """An sd_notify client.

    It does nothing if there is no service manager, and ``watchdog_seconds`` is 0 if no watchdog pings are expected.
    """

    def __init__(self, address: str, watchdog_seconds: float = 0.0) -> None:
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self.watchdog_seconds = watchdog_seconds if address else 0.0
        self._has_warned = False

    @classmethod
    def from_environment(cls) -> Notifier:
        """Create a notifier from ``NOTIFY_SOCKET`` and ``WATCHDOG_*``, and unset those variables.

        Otherwise child processes, especially runc, would use them.
        """
        address, period, pid = (os.environ.pop(name, "") for name in ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"))
        is_watched = period.isdecimal() and pid in ("", str(os.getpid()))
        return cls(address, int(period) / 1e6 if is_watched else 0.0)

    @property
    def has_manager(self) -> bool:
        return bool(self._address)

    def send(self, state: str) -> None:
        """Send an sd_notify message. It never blocks, even if the service manager has stopped reading."""
        if not self._address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as channel:
                channel.sendto(state.encode(), self._address)
        except OSError as error:
            if not self._has_warned:
                logger.warning("the service manager could not be told %s: %s", state, error)
            self._has_warned = True

    async def ping_watchdog(self, clock: Clock) -> None:
        """Send ``WATCHDOG=1`` periodically, to show the service manager that the event loop is responsive."""
        if not self.watchdog_seconds:
            return
        async for attempt in every(self.watchdog_seconds / 6, "watchdog ping", clock, logger, first_after=0):
            with attempt:
                self.send("WATCHDOG=1")
