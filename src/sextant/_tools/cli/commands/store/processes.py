"""Running child commands for ``watch`` and ``lock``, and handling signals."""

import asyncio
import os
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from sextant._tools.cli.commands.store.errors import CommandError


@contextmanager
def interruption() -> Iterator[asyncio.Event]:
    """Yield an event that SIGINT and SIGTERM set, replacing their usual handlers."""
    loop, event = asyncio.get_running_loop(), asyncio.Event()
    signals = (signal.SIGINT, signal.SIGTERM)
    for number in signals:
        loop.add_signal_handler(number, event.set)
    try:
        yield event
    finally:
        for number in signals:
            loop.remove_signal_handler(number)


async def run_to_end(command: Sequence[str], variables: Mapping[str, str]) -> None:
    """Run a command with extra environment variables.

    SIGTERM is forwarded; terminal signals reach it directly.

    Raises:
        CommandError: it cannot be started, or it failed; carries its exit code.

    """
    try:
        process = await asyncio.create_subprocess_exec(*command, env=os.environ | variables)
    except FileNotFoundError:
        raise CommandError(f'exec: "{command[0]}": executable file not found in $PATH') from None
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, process.terminate)
    try:
        code = await process.wait()
    finally:
        loop.remove_signal_handler(signal.SIGTERM)
    if code < 0:
        raise CommandError(f"signal: {signal.strsignal(-code)}", 128 - code)
    if code:
        raise CommandError(f"exit status {code}", code)
