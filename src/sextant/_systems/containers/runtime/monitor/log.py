"""A container's log file in the CRI format: ``RFC3339Nano stdout|stderr P|F text``."""

import os
import time

PARTIAL_BYTES = 16384
STDOUT, STDERR = 1, 2
STREAM_NAMES = {STDOUT: b"stdout", STDERR: b"stderr"}


class Log:
    """A container's log in CRI format. Lines that cannot be written are counted and dropped.

    Once the file can be written again, a warning with their number precedes the stream's next output or its end.
    """

    def __init__(self, path: str, max_bytes: int = 0, max_files: int = 0) -> None:
        """Open the log.

        With ``max_bytes`` it rotates itself, in case output outpaces the kubelet's periodic rotation.
        """
        self.path = path
        self._max_bytes, self._max_files, self._size = max_bytes, max_files, 0
        self.copy: Log | None = None
        """A log with limits of its own that gets the same entries."""
        self.lost = 0
        self._lost_lines: dict[int, int] = {}
        """For each stream with an unreported loss, the number of line ends in it."""
        self._problem: str | None = None
        self._is_in_line = {STDOUT: False, STDERR: False}
        """Whether the stream's last entry in the file is a partial one."""
        self._fd = -1
        self._pending = {STDOUT: b"", STDERR: b""}
        self.reopen()

    def reopen(self) -> None:
        """Reopen the log file after rotation; keep the old file if that fails."""
        if self.path:
            flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
            opened = os.open(self.path, flags, 0o640)
            self._close_file()
            self._fd, self._size = opened, os.fstat(opened).st_size
            self._end_cut_entry()

    def _end_cut_entry(self) -> None:
        """End an entry that a power loss has cut or padded with zeros, so that the next one starts a line."""
        try:
            if self._size and os.pread(self._fd, 1, self._size - 1) != b"\n":
                self._size += os.write(self._fd, b"\n")
        except OSError:  # the disk is full, which the next entry's write reports
            return

    def close(self) -> None:
        if self.copy:
            self.copy.close()
        self._close_file()

    def _close_file(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
        self._fd = -1

    def feed(self, stream: int, data: bytes) -> None:
        """Log a chunk of container output.

        Complete lines and each full 16 KiB of a longer line are written; the rest is buffered.
        """
        buffer = self._pending[stream] + data
        head = timestamp() + b" " + STREAM_NAMES[stream]
        out: list[bytes] = []
        start = 0
        while True:
            newline = buffer.find(b"\n", start)
            end = len(buffer) if newline < 0 else newline
            while end - start > PARTIAL_BYTES:
                out.append(head + b" P " + buffer[start : start + PARTIAL_BYTES] + b"\n")
                start += PARTIAL_BYTES
            if newline < 0:
                break
            out.append(head + b" F " + buffer[start:newline] + b"\n")
            start = newline + 1
        self._pending[stream] = buffer[start:]
        if out:
            self._log(stream, b"".join(out))

    def finish(self, stream: int) -> None:
        """Flush a closed stream's unterminated last line as a partial (``P``) entry, so that no newline is added."""
        rest, self._pending[stream] = self._pending[stream], b""
        self._log(stream, _entry(stream, b"P", rest) if rest else b"")

    def _log(self, stream: int, entries: bytes) -> None:
        if self.copy:
            Log._log(self.copy, stream, entries)
        dropped = self._write(stream, entries) if self._report_loss(stream) else entries
        if dropped:
            self.lost += len(dropped)
            ends = sum(map(_ends_line, dropped.split(b"\n")[:-1]))
            self._lost_lines[stream] = self._lost_lines.get(stream, 0) + ends

    def _report_loss(self, stream: int) -> bool:
        """Write the warning about the stream's lost lines, if it has any; return False if that fails."""
        if stream not in self._lost_lines:
            return True
        count = max(self._lost_lines[stream], 1)
        lines = "1 line of this output was" if count == 1 else f"{count} lines of this output were"
        warning = f"sextant: warning: {lines} lost, as the node could not write the log file: {self._problem}"
        line_end = _entry(stream, b"F", b"") if self._is_in_line[stream] else b""
        if self._write(stream, line_end + _entry(stream, b"F", warning.encode())):
            return False
        del self._lost_lines[stream]
        return True

    def _write(self, stream: int, entries: bytes) -> bytes:
        """Append whole entries, and return those that could not be written."""
        view, size = memoryview(entries), len(entries)
        if view and self._max_files == 1:  # only now, or the log would be empty until the next entry
            self._rotate_if_full()
        while view and self._fd >= 0:
            try:
                view = view[os.write(self._fd, view) :]
            except OSError as error:  # disk full or file system gone: the container must go on
                self._problem, written = error.strerror, size - len(view)
                size = entries.rfind(b"\n", 0, written) + 1
                self._take_back(written - size)
                break
        if size:
            self._is_in_line[stream] = not _ends_line(entries[entries.rfind(b"\n", 0, size - 1) + 1 : size])
            self._size += size
            if self._max_files != 1:
                self._rotate_if_full()
        return entries[size:]

    def _rotate_if_full(self) -> None:
        if 0 < self._max_bytes <= self._size and self._fd >= 0:
            try:
                self._rotate()
            except OSError:  # the kubelet is rotating it too, or the disk is full: tried again a file's length later
                self._size = 0

    def _take_back(self, count: int) -> None:
        """Remove a cut entry of ``count`` bytes, which the next one would continue."""
        try:
            os.ftruncate(self._fd, os.fstat(self._fd).st_size - count)
        except OSError:  # the file system is gone
            return

    def _rotate(self) -> None:
        """Rotate the log, with the node agent's file naming, and delete the oldest files beyond ``max_files``."""
        directory, name = os.path.split(self.path)
        rotated = sorted(found for found in os.listdir(directory) if found.startswith(f"{name}."))  # noqa: PTH208
        for old in rotated[: max(0, len(rotated) + 2 - self._max_files)]:
            os.unlink(f"{directory}/{old}")  # noqa: PTH108 - pathlib costs this process memory
        seconds, nanoseconds = divmod(time.time_ns(), 1_000_000_000)
        stamp = time.strftime("%Y%m%d-%H%M%S", time.gmtime(seconds))
        try:
            if self._max_files == 1:
                os.unlink(self.path)  # noqa: PTH108
            else:
                os.rename(self.path, f"{self.path}.{stamp}.{nanoseconds // 1000:06d}")  # noqa: PTH104
        finally:  # also if the file was deleted, or renamed by a kubelet that then ended
            self.reopen()


def _entry(stream: int, tag: bytes, text: bytes) -> bytes:
    return b" ".join((timestamp(), STREAM_NAMES[stream], tag, text)) + b"\n"


def _ends_line(entry: bytes) -> bool:
    return entry.split(b" ", 3)[2] == b"F"


def timestamp() -> bytes:
    seconds, nanoseconds = divmod(time.time_ns(), 1_000_000_000)
    return (time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{nanoseconds:09d}Z").encode()
