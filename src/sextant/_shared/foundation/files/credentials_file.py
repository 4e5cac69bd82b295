"""Credentials files that are reread when they change."""

from pathlib import Path

from sextant._shared.foundation.formats.encodings import read_text


class WatchedFile:
    """A file's content, stripped of whitespace and reread on change. ``default`` is used if no path is set."""

    def __init__(self, path: str, default: str = "") -> None:
        self._path = Path(path) if path else None
        self._text = default
        self._stamp: tuple[int, int, int] | None = None

    def read(self) -> str:
        """Return the file's current content, rereading it if it has changed.

        Raises:
            OSError: the file cannot be read.

        """
        if self._path is not None:
            found = self._path.stat()
            stamp = (found.st_mtime_ns, found.st_size, found.st_ino)
            if stamp != self._stamp:
                self._text = read_text(self._path).strip()
                self._stamp = stamp
        return self._text
