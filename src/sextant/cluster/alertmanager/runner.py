"""Runs Alertmanager as a child process: reports its readiness, reloads its configuration, and says why it ended."""

import asyncio
import contextlib
import glob
import logging
import os
import signal
import sys
from collections import deque
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final

from sextant.cluster.alertmanager.api import AlertmanagerClient, AlertmanagerError, logged_errors
from sextant.cluster.confinement.sandbox import end_with_parent
from sextant.cluster.defaults.alertmanager import URL, find_alertmanager
from sextant.cluster.sdnotify import Notifier
from sextant.foundation import yamlio
from sextant.foundation.clock import Clock
from sextant.foundation.programs import started_program

CHECK_SECONDS: Final = 1.0
SETTLE_SECONDS: Final = 2.0
"""The wait before a reload, in which the supervisor mounts the files that a changed configuration names."""
_POLL_SECONDS: Final = 0.1
_LINE_BYTES: Final = 1 << 24

logger = logging.getLogger("sextant.alertmanager")


async def run_alertmanager(file: Path, flags: Sequence[str], clock: Clock) -> None:
    """Run Alertmanager with the configuration ``file`` until SIGTERM or SIGINT. It does not outlive this process.

    Raises:
        ProgramError: it is not installed.
        AlertmanagerError: it has ended by itself.

    """
    notifier, is_stopping, content = Notifier.from_environment(), asyncio.Event(), _content(file)
    async with started_program(
        *(find_alertmanager(), f"--config.file={file}", *flags),
        own_group=True,  # Ctrl-C in a terminal reaches it only through this process
        limit=_LINE_BYTES,
        stderr=asyncio.subprocess.PIPE,
        preexec_fn=end_with_parent if sys.platform == "linux" else None,
    ) as process:

        def stop() -> None:
            is_stopping.set()
            with contextlib.suppress(ProcessLookupError):
                process.terminate()

        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, stop)
        async with asyncio.TaskGroup() as group:
            prober = group.create_task(_ping_while_it_answers(notifier, clock))
            follower = group.create_task(_follow(file, content, notifier, clock))
            assert process.stderr is not None
            last_lines = await _copy_log(process.stderr)
            code = await process.wait()
            follower.cancel()
            prober.cancel()
    if not is_stopping.is_set():
        raise AlertmanagerError(why_ended(file, last_lines, code))


def why_ended(file: Path, last_lines: Sequence[str], code: int) -> str:
    """Return one sentence on why Alertmanager has ended, from the end of its log."""
    if code > 0 and (errors := logged_errors(line for line in last_lines if "component=configuration" in line)):
        return f"{file} is invalid: {errors[-1]}"
    reason = "".join(logged_errors(last_lines[-1:]) or last_lines[-1:]).strip()
    return f"Alertmanager has ended with code {code}: {reason}"


async def _copy_log(stream: asyncio.StreamReader) -> list[str]:
    """Copy Alertmanager's log to standard error until it ends, and return its last lines."""
    last: deque[bytes] = deque(maxlen=10)
    async for line in stream:
        last.append(line)
        with contextlib.suppress(OSError):  # alerts matter most when the log's disk is full
            os.write(2, line)
    return [line.decode(errors="replace") for line in last]


async def _follow(file: Path, seen: dict[Path, bytes | None], notifier: Notifier, clock: Clock) -> None:
    """Report readiness, and then reload the configuration whenever its content differs from ``seen``."""
    client = AlertmanagerClient(URL)
    try:
        while not await client.is_ready():
            await clock.sleep(_POLL_SECONDS)
        notifier.send("READY=1")
        notifier.send("WATCHDOG=1")  # the first ping arms the watchdog
        while True:
            await clock.sleep(CHECK_SECONDS)
            if _content(file) != seen:
                await clock.sleep(SETTLE_SECONDS)
                seen = _content(file)
                await _reload(client, file)
    finally:
        await client.close()


async def _ping_while_it_answers(notifier: Notifier, clock: Clock) -> None:
    """Pass Alertmanager's signs of life to the supervisor's watchdog, which restarts both processes without them."""
    client = AlertmanagerClient(URL)
    try:
        while notifier.watchdog_seconds:
            await clock.sleep(notifier.watchdog_seconds / 12)
            if await client.is_ready():
                notifier.send("WATCHDOG=1")
    finally:
        await client.close()


async def _reload(client: AlertmanagerClient, file: Path) -> None:
    try:
        await client.reload()
    except AlertmanagerError as error:
        logger.error("%s is not in use, and the previous configuration stays: %s", file, error)  # noqa: TRY400 - no bug


def _content(file: Path) -> dict[Path, bytes | None]:
    """Return the content of the configuration and of the templates that it names."""
    content = {file: _read(file)}
    for pattern in _template_patterns(content[file] or b""):
        for name in glob.glob(pattern, root_dir=file.parent):  # noqa: PTH207 - a pattern may be absolute
            content[file.parent / name] = _read(file.parent / name)
    return content


@lru_cache(maxsize=1)
def _template_patterns(configuration: bytes) -> list[str]:
    try:
        document = yamlio.load(configuration, duplicates=[])
    except yamlio.YAMLError:  # Alertmanager reports that when it tries
        return []
    patterns = document.get("templates") if isinstance(document, dict) else None
    return list(map(str, patterns)) if isinstance(patterns, list) else []


def _read(file: Path) -> bytes | None:
    try:
        return file.read_bytes()
    except OSError:  # Alertmanager reports that when it tries
        return None
