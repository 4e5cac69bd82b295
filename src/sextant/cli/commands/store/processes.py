"""Commands that run beside a watch or under a lock, and the signals that end them."""

import asyncio
import os
import signal
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from sextant.cli.commands.store.errors import CommandError


@contextmanager
def interruption() -> Iterator[asyncio.Event]:
    """Yield an event that SIGINT and SIGTERM set, in place of what they do else."""
    loop, event = asyncio.get_running_loop(), asyncio.Event()
    signals = (signal.SIGINT, signal.SIGTERM)
    for number in signals:
        loop.add_signal_handler(number, event.set)
    try:
        yield event
    finally:
        for number in signals:
            loop.remove_signal_handler(number)


async def first_of(*works: Awaitable[object]) -> None:
    """Return when one of the works is done, and the others have been given up; raises what that one does."""
    tasks = [asyncio.ensure_future(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def run_to_end(command: Sequence[str], variables: Mapping[str, str]) -> None:
    """Run a command with further variables in its environment.

    SIGTERM is passed on to it; what a terminal sends, it has got itself.

    Raises:
        CommandError: it cannot be run, or failed; with its exit code.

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
