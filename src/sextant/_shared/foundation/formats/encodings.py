"""Decoding of the text files that users hand over, whatever the locale. YAML has its own rules: see ``yamlio``."""

import errno
from pathlib import Path

from sextant._shared.foundation.errors import SextantError


class EncodingError(SextantError, OSError):
    """A file cannot be read because it is not UTF-8 text."""

    def __init__(self, name: object, cause: str) -> None:
        super().__init__(errno.EILSEQ, f"it is not UTF-8 text ({cause}); save it as UTF-8", str(name))

    def __str__(self) -> str:
        return f"cannot read {self.filename}: {self.strerror}"


def decode_text(data: bytes, name: object, errors: str = "strict") -> str:
    """Decode the content of the file ``name`` as UTF-8, without its byte order mark.

    ``errors`` is for formats whose own tools accept other bytes, as Docker does in a Dockerfile's comments.

    Raises:
        EncodingError: it has invalid bytes, or NUL bytes, which no value of ``errors`` allows.

    """
    if b"\0" in data:
        raise EncodingError(name, "it has NUL bytes, as UTF-16 does")
    try:
        return data.decode("utf-8-sig", errors)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise EncodingError(name, f"line {line}: {error.reason}") from None


def read_text(file: Path, errors: str = "strict") -> str:
    """Return a file's text as ``decode_text`` decodes it, with LF in place of CRLF."""
    return decode_text(file.read_bytes(), file, errors).replace("\r\n", "\n")


def searchable_text(data: bytes) -> str:
    """Return text in which ASCII words can be searched, for a file that may be binary or in any encoding."""
    return data.replace(b"\0", b"").decode("utf-8-sig", "ignore")
