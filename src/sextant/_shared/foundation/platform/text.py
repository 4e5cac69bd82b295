"""The encoding of the standard streams, whatever the locale."""

import io
import os
import sys


def use_utf8_streams() -> None:
    """Make the standard streams carry UTF-8 and LF, as kubectl's do, and not the locale's or the ANSI code page."""
    encoding = None if os.environ.get("PYTHONIOENCODING") else "utf-8"
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # also a console's, since NUL cannot be told from one
            newline = None if stream is sys.stdin and sys.platform == "win32" else "\n"
            stream.reconfigure(encoding=encoding, errors=stream.errors, newline=newline)
