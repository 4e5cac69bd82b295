"""The user's terminal and standard streams."""

import os
import select
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

if sys.platform == "win32":
    import _winapi
    import ctypes
    import msvcrt
    from ctypes import wintypes

    _COOKED_INPUT = 0x7  # ENABLE_PROCESSED_INPUT, ENABLE_LINE_INPUT and ENABLE_ECHO_INPUT
    _VIRTUAL_TERMINAL_INPUT = 0x200
    _VIRTUAL_TERMINAL_PROCESSING = 0x4

    def is_terminal(descriptor: int) -> bool:
        """Like ``os.isatty``, which on Windows is true of every character device, even of NUL."""
        if not os.isatty(descriptor):
            return False
        handle = wintypes.HANDLE(msvcrt.get_osfhandle(descriptor))
        return bool(ctypes.WinDLL("kernel32").GetConsoleMode(handle, ctypes.byref(wintypes.DWORD())))

    def escape_sequences(descriptor: int) -> AbstractContextManager[None]:
        """Have the terminal obey escape sequences. Windows' classic console would print them."""
        return _console_mode(descriptor, _VIRTUAL_TERMINAL_PROCESSING)

    @contextmanager
    def raw_mode() -> Iterator[None]:
        """Pass on each key of the terminal unchanged and without echo, Ctrl-C too."""
        with _console_mode(0, _VIRTUAL_TERMINAL_INPUT, _COOKED_INPUT), escape_sequences(1):
            yield

    @contextmanager
    def _console_mode(descriptor: int, added: int, removed: int = 0) -> Iterator[None]:
        kernel = ctypes.WinDLL("kernel32")
        handle = wintypes.HANDLE(msvcrt.get_osfhandle(descriptor))
        before = wintypes.DWORD()
        if not kernel.GetConsoleMode(handle, ctypes.byref(before)):  # it is redirected
            yield
            return
        kernel.SetConsoleMode(handle, before.value & ~removed | added)
        try:
            yield
        finally:
            kernel.SetConsoleMode(handle, before)

    def has_reader_left() -> bool:
        """Whether standard output is a pipe whose reader has closed it, as after ``| head``."""
        try:
            _winapi.WriteFile(msvcrt.get_osfhandle(1), b"")
        except OSError as error:
            return isinstance(error, BrokenPipeError)
        return False

else:
    import termios
    import tty

    def is_terminal(descriptor: int) -> bool:
        return os.isatty(descriptor)

    def escape_sequences(descriptor: int) -> AbstractContextManager[None]:  # noqa: ARG001 - terminals here always obey
        return nullcontext()

    @contextmanager
    def raw_mode() -> Iterator[None]:
        """Pass on each key of the terminal unchanged and without echo, Ctrl-C too."""
        before = termios.tcgetattr(sys.stdin)
        tty.setraw(sys.stdin)
        try:
            yield
        finally:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)

    def has_reader_left() -> bool:
        """Whether standard output is a pipe whose reader has closed it, as after ``| head``."""
        output = select.poll()
        output.register(1, select.POLLOUT)  # macOS reports a hang-up only to those who wait for something
        return any(events & (select.POLLERR | select.POLLHUP) for _, events in output.poll(0))
