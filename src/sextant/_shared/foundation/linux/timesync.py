"""Asks the kernel whether a time service, such as an NTP client, keeps the clock synchronized."""

import ctypes
import sys
from functools import cache

_TIME_ERROR = 5
_TOLERANCE_SECONDS = 60


class _NtpTime(ctypes.Structure):
    """``struct ntptimeval`` of ntp_gettime(3), with room for the fields that are not read."""

    _fields_ = (("seconds", ctypes.c_long), ("rest", ctypes.c_long * 15))


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None)


def is_confirmed(now: float) -> bool:
    """Whether the kernel's clock is synchronized and agrees with the Unix time ``now``. False if that is unknown."""
    read = getattr(_libc(), "ntp_gettime", None) if sys.platform == "linux" else None
    if read is None:
        return False
    state = read(ctypes.byref(time := _NtpTime()))
    return bool(0 <= state < _TIME_ERROR and abs(time.seconds - now) < _TOLERANCE_SECONDS)
