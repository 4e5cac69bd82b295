"""Running components in the foreground until a signal, for every ``sextant run`` command."""

import asyncio
import faulthandler
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from sextant._cluster.installed import installed
from sextant._shared.foundation import exit_codes, logs
from sextant._shared.foundation.assembly import assemble
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Component
from sextant._shared.foundation.concurrency.loop_delay import sample_delay
from sextant._shared.foundation.concurrency.stall_log import STALL_LOG_VARIABLE, StallLog
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, flatten, one_sentence
from sextant._shared.foundation.exposition import LOOP_DELAY
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.memory import give_back_when_quiet, share_malloc_arena
from sextant._shared.foundation.registry import Registry
from sextant._shared.foundation.reporting import report_progress
from sextant._shared.foundation.tracing import ENDPOINT_VARIABLE

logger = logging.getLogger("sextant.run")

type Stage = Callable[[], Mapping[str, Any]]
type Chore = Callable[[Mapping[str, Any]], Coroutine[Any, Any, None]]
"""A background task that runs for as long as the components are serving. It receives the components by name."""

SWITCH_SECONDS = 0.0005
"""The GIL switch interval. It is short because the store's writer needs the GIL several times per commit."""


def run_loop(work: Coroutine[Any, Any, int]) -> int:
    """Run a coroutine to completion, on uvloop if it is installed and otherwise on asyncio's default loop."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run(work)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.get_loop().set_exception_handler(_report_loop_error)
        return runner.run(work)


def _report_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log event loop errors, except uvloop's spurious one for a TLS handshake on a connection that just timed out."""
    is_tls = context.get("message") == "Fatal error on SSL protocol"
    if not (is_tls and str(context.get("exception")).endswith("the handler is closed")):
        loop.default_exception_handler(context)


def serve(
    stages: Sequence[Stage],
    provided: Mapping[str, Any] | None = None,
    *,
    log_format: str = "text",
    level: str = "info",
    chores: Sequence[Chore] = (),
    components: Callable[[], Mapping[str, Component]] = dict,
) -> int:
    """Run components until SIGTERM or SIGINT and return the exit code.

    They start in ``stages``. Each stage is a function that returns configurations by component name. It is called, and
    its components are imported, only once the earlier stages are serving, so it may depend on them. ``provided`` holds
    existing dependencies by name, and ``chores`` are background tasks that run while the components serve.
    ``components`` makes those that have no factory; they start first.
    """
    logs.configure(format="json" if log_format == "json" else "text", level=level)
    sys.setswitchinterval(SWITCH_SECONDS)
    try:
        registry = installed()
        return run_loop(_serve(registry, stages, {"registry": registry, **(provided or {})}, chores, components))
    except Exception as error:
        if _is_unforeseen(error):
            logger.exception("an unexpected error ends the process")
        report_progress(f"error: {one_sentence(error)}")
        return exit_codes.FAILURE


def serve_systems(systems: Mapping[str, Any], *, log_format: str = "text", level: str = "info") -> int:
    """Run the ``systems``, given as configurations by name, until SIGTERM or SIGINT, and return the exit code.

    This is the ``Serve`` callback passed to drop-in programs.
    """
    return serve([lambda: systems], log_format=log_format, level=level)


def _is_unforeseen(error: Exception) -> bool:
    """Whether the error is a bug, whose traceback should be logged."""
    from sextant._systems.etcd.engine import StoreError

    return any(not isinstance(leaf, SextantError | OSError | StoreError) for leaf in flatten(error))


async def _serve(
    registry: Registry,
    stages: Sequence[Stage],
    present: dict[str, Any],
    chores: Sequence[Chore],
    components: Callable[[], Mapping[str, Component]] = dict,
) -> int:
    from sextant._cluster.sdnotify import DUMP_SIGNAL, Notifier  # Unix only, unlike run_loop

    stop, notifier, clock = asyncio.Event(), Notifier.from_environment(), SystemClock()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with AsyncExitStack() as stack:
        tasks = TaskSet(lambda error: logger.error("a background task has failed", exc_info=error))
        stack.push_async_callback(tasks.cancel)
        if notifier.watchdog_seconds:
            faulthandler.register(DUMP_SIGNAL)
        if own := components():
            await stack.enter_async_context(running(own, clock=clock))
            logger.info("ready: %s", ", ".join(own))
        if stages and (url := os.environ.get(ENDPOINT_VARIABLE)):
            from sextant._shared.wire.otlp import SpanExporter

            await stack.enter_async_context(running({"tracing": SpanExporter(url)}))
        for stage in stages:
            assembly = assemble(registry, "system", stage(), present)
            if "metrics" in assembly.components:  # its flushes and compactions move between the threads of a pool
                share_malloc_arena()
            await stack.enter_async_context(running(assembly.components, assembly.requires, clock=clock))
            present.update(assembly.components)
            logger.info("ready: %s", ", ".join(assembly.components))
        notifier.send("READY=1")
        # The first ping arms the watchdog. As under systemd, the start has a timeout of its own.
        tasks.spawn(notifier.ping_watchdog(clock), name="watchdog")
        # What start-up made lives as long as the process: the collector need not look at it again.
        gc.collect()
        gc.freeze()
        tasks.spawn(sample_delay(clock, LOOP_DELAY.record), name="loop delay")
        if file := os.environ.get(STALL_LOG_VARIABLE):
            name = ",".join(sorted({*own, *present} - {"registry"}))
            tasks.spawn(StallLog(Path(file), name, clock).run(), name="stall log")
        tasks.spawn(give_back_when_quiet(clock), name="memory")
        for chore in chores:
            tasks.spawn(chore(present), name="chore")
        await stop.wait()
        logger.info("stopping")
        notifier.send("STOPPING=1")
    return exit_codes.OK
