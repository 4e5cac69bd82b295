"""The encoding of the standard streams, whatever the locale."""

import io
import os
import sys


def use_utf8_streams() -> None:
    """Make redirected standard streams on Windows carry UTF-8 and LF, as kubectl's do, and not the ANSI code page."""
    if sys.platform == "win32":
        encoding = None if os.environ.get("PYTHONIOENCODING") else "utf-8"
        for stream, newline in ((sys.stdin, None), (sys.stdout, "\n"), (sys.stderr, "\n")):
            if isinstance(stream, io.TextIOWrapper):  # also a console's, since NUL cannot be told from one
                stream.reconfigure(encoding=encoding, errors=stream.errors, newline=newline)
