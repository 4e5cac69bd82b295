"""Calls of the Win32 API. A Python integer is passed as 32 bits, so a handle must be wrapped in ``HANDLE``."""

import ctypes
import sys
from ctypes.wintypes import HANDLE
from functools import cache
from typing import TYPE_CHECKING

assert sys.platform == "win32" or not TYPE_CHECKING


@cache
def library(name: str) -> ctypes.CDLL:
    return ctypes.WinDLL(name, use_last_error=True)


def call(dll: str, name: str, *arguments: object) -> None:
    """Call a function that returns whether it has succeeded. Raises OSError if not."""
    if not getattr(library(dll), name)(*arguments):
        raise ctypes.WinError(ctypes.get_last_error())


def open_handle(name: str, *arguments: object) -> HANDLE:
    """Call a function of kernel32 that returns a handle. Raises OSError if that is null or invalid."""
    function = getattr(library("kernel32"), name)
    function.restype = ctypes.c_ssize_t
    handle = function(*arguments)
    if handle in (0, -1):
        raise ctypes.WinError(ctypes.get_last_error())
    return HANDLE(handle)


def close_handle(handle: HANDLE) -> None:
    call("kernel32", "CloseHandle", handle)
