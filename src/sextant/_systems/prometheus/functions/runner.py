"""Runs user functions in a worker process, so that one that crashes, leaks or hangs fails only its own query."""

import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from multiprocessing.connection import Connection, Pipe
from typing import Any, Final

from sextant._shared.foundation.registry import Registry
from sextant._systems.prometheus.functions.definition import installed_functions
from sextant._systems.prometheus.promql import QueryError
from sextant._systems.prometheus.promql.syntax.functions import Function
from sextant._systems.prometheus.promql.values.frames import Floats

_POLL_SECONDS: Final = 0.05


class FunctionRunner:
    """Runs user-defined PromQL functions in a worker process, one call at a time.

    They are loaded from ``sources`` (files or module names) and from the registry's plug-ins.
    """

    def __init__(self, sources: Sequence[str], registry: Registry) -> None:
        modules = [installed.function.__module__ for installed in installed_functions(registry)]
        self._sources = list(dict.fromkeys([*modules, *sources]))
        self._turn = threading.Lock()
        self._worker: tuple[subprocess.Popen[bytes], Connection] | None = None

    def functions(self) -> tuple[Function, ...]:
        """Load the user-defined functions, and return their definitions for the PromQL parser.

        No worker process is left running until one of them is called.

        Raises:
            QueryError: a source cannot be loaded.

        """
        if not self._sources:
            return ()
        try:
            signatures = _checked(self._exchange(self._spawn(), None, lambda: None))
        finally:
            self.close()
        return tuple(replace(signature, body=partial(self._call, signature.name)) for signature in signatures)

    def close(self) -> None:
        worker, self._worker = self._worker, None
        if worker is not None:
            process, connection = worker
            process.kill()
            process.wait()
            connection.close()

    def _spawn(self) -> Connection:
        ours, theirs = Pipe()
        with theirs:
            command = [sys.executable, "-P", "-m", f"{__package__}.worker", str(theirs.fileno()), *self._sources]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()], process_group=0)  # noqa: S603 - our own module
        self._worker = process, ours
        return ours

    def _call(self, name: str, given: object, check: Callable[[], None]) -> Floats:
        while not self._turn.acquire(timeout=_POLL_SECONDS):
            check()
        try:
            if self._worker is None:
                connection = self._spawn()
                _checked(self._exchange(connection, None, check))
            else:
                connection = self._worker[1]
            found: Floats = _checked(self._exchange(connection, (name, given), check))
            return found
        finally:
            self._turn.release()

    def _exchange(self, connection: Connection, request: object, check: Callable[[], None]) -> Any:
        """Send a request, if any, to the worker process and return its next message.

        ``check`` is called while waiting, and raises if the query times out or is cancelled. The worker is then killed.
        """
        try:
            if request is not None:
                connection.send(request)
            while not connection.poll(_POLL_SECONDS):
                check()
            return connection.recv()
        except (EOFError, OSError) as error:
            self.close()
            raise QueryError(
                "the worker process of PromQL functions exited; the next query starts a new one"
            ) from error
        except QueryError:
            self.close()
            raise


def _checked(message: Any) -> Any:
    if isinstance(message, str):
        raise QueryError(message)
    return message
