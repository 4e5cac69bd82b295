"""The ``sextant`` command line: kubectl-style commands at the top level, and servers under ``sextant run``."""

import gc
import os
import sys


def pace_collector() -> None:
    """Collect garbage rarely: a start makes many objects that stay, which Python would look at again and again."""
    gc.set_threshold(50_000, 20, 20)


def _open_closed_streams() -> None:
    """Put the null device in place of closed standard streams, as Go's runtime does.

    Python has None for such a stream, and the next file that is opened would get its descriptor.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            descriptor = os.open(os.devnull, os.O_RDWR)  # the lowest free one, which is the stream's
            os.set_inheritable(descriptor, True)
            stream = os.fdopen(descriptor, mode, encoding="utf-8", errors="backslashreplace", closefd=False)
            setattr(sys, name, stream)


def _try_tools() -> None:
    from sextant._tools.cli.tools import run_tool_if_named

    try:
        run_tool_if_named()
    except Exception as error:  # noqa: BLE001 - told to the user, like that of any command
        from sextant._tools.cli.main import _end_with

        _end_with(error, sys.argv[1:])


def _try_fork_server() -> None:
    from sextant._tools.cli.fork_server.commands import is_served

    if is_served(sys.argv):
        from sextant._tools.cli.fork_server.client import run_if_served

        run_if_served()


def _try_completion() -> None:
    shell, _, instruction = os.environ.get("_SEXTANT_COMPLETE", "").partition("_")
    if instruction == "complete":
        from sextant._tools.cli.completion.shells import answer

        answer(shell)


def _slim_servers() -> None:
    if sys.argv[1:2] in (["up"], ["run"]):
        from sextant._shared.foundation.unannotated import import_without_annotations

        import_without_annotations()


def launch() -> None:
    """Run the ``sextant`` command as the program of this process. The collector is paced before the first import."""
    pace_collector()
    _open_closed_streams()
    _try_completion()
    _slim_servers()
    if sys.platform == "win32" or sys.stdout.encoding != "utf-8":
        from sextant._shared.foundation.platform.text import use_utf8_streams

        use_utf8_streams()
    if sys.platform != "win32" and "SEXTANT_CONFINE_AS" not in os.environ:  # ``main`` confines a process
        if sys.platform == "linux":
            _try_fork_server()
        _try_tools()
    from sextant._tools.cli.main import main

    main()
