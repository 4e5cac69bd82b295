"""What client and worker say to each other. Both are the same build, or the worker declines.

1. The client sends a request: its length, and a dictionary in ``marshal``'s format.
2. The worker answers with its pid, or closes the connection.
3. The client sends one byte with descriptors: a lifeline, its folder, and its open files. The lifeline is a pipe, at
   whose end the kernel kills the worker.
4. Before the worker uses the client's terminal, it sends ``WANTS_TERMINAL``. The client repeats that once it is the
   foreground job.
5. The worker sends ``HANDED_BACK``, or ``ENDED`` and a byte with the exit code. If it dies, it sends nothing.
"""

import sys

SOCKET_NAME, WAKE_SOCKET_NAME = "commands.sock", "commands-wake.sock"
"""In the data directory's ``run``. A datagram to the second makes the supervisor start the server."""
HANDED_BACK, ENDED, WANTS_TERMINAL = b"b", b"e", b"t"
NUMBER_BYTES = 4
MOST_DESCRIPTORS = 128
_FLAGS_WITHOUT_EFFECT = ("safe_path", "dont_write_bytecode")


def interpreter() -> tuple[object, ...]:
    """Return what decides which code this process imports, and how Python runs it."""
    flags = [getattr(sys.flags, name) for name in type(sys.flags).__match_args__ if name not in _FLAGS_WITHOUT_EFFECT]
    path = sys.path if sys.flags.safe_path else sys.path[1:]
    options = sys._xoptions  # noqa: SLF001 - documented, despite its name
    return (sys.prefix, sys.version, __file__, path, flags, sys.warnoptions, options, sys.getfilesystemencoding())
