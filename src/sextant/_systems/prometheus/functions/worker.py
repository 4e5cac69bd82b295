"""The worker process for user functions: ``worker DESCRIPTOR SOURCE...``.

It sends the functions' signatures, then answers calls. A string response is an error message.
"""

import os
import resource
import runpy
import select
import sys
import threading
from collections.abc import Sequence
from importlib import import_module
from multiprocessing.connection import Connection
from typing import Final

from sextant._systems.prometheus.functions.definition import UserFunction
from sextant._systems.prometheus.promql import QueryError

MEMORY_BYTES: Final = 2 << 30


def _load(source: str) -> dict[str, UserFunction]:
    members = runpy.run_path(source) if source.endswith(".py") else vars(import_module(source))
    found = {member.signature.name: member for member in members.values() if isinstance(member, UserFunction)}
    if not found:
        raise ValueError("nothing is decorated with range_function or vector_function")
    return found


def _exit_with_server(descriptor: int) -> None:
    """End the worker process when the server closes the connection ``descriptor``.

    This works even in the middle of a user function that never returns.
    """
    poller = select.poll()
    poller.register(descriptor, select.POLLHUP)
    poller.poll()
    os._exit(0)


def serve(descriptor: int, sources: Sequence[str]) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if soft == resource.RLIM_INFINITY or soft > MEMORY_BYTES:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, hard))
    threading.Thread(target=_exit_with_server, args=(descriptor,), daemon=True).start()
    server = Connection(descriptor)
    functions: dict[str, UserFunction] = {}
    for source in sources:
        try:
            functions |= _load(source)
        except Exception as error:  # noqa: BLE001 - the user's code; the server reports it
            server.send(f"cannot load PromQL functions from {source}: {type(error).__name__}: {error}")
            return
    server.send([function.signature for function in functions.values()])
    while True:
        try:
            name, given = server.recv()
            server.send(functions[name].evaluate(given))
        except QueryError as error:
            server.send(str(error))
        except EOFError:
            return


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2:])
