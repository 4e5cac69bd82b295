"""Job objects: sets of processes that no descendant can leave.

Only this process has a handle of its jobs. However it ends, the kernel closes that handle and kills the members. A
program starts suspended and runs only once it is a member, so that it cannot start a child before.
"""

import ctypes
import subprocess
import sys
from collections.abc import Sequence
from ctypes import byref, c_int64, c_size_t, sizeof
from ctypes.wintypes import DWORD
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.platform.windows import api

assert sys.platform == "win32" or not TYPE_CHECKING

CREATE_SUSPENDED = 0x4
_KILLED = 137
"""The exit code that a Unix shell reports after SIGKILL."""
_SILENT_BREAKAWAY_OK = 0x1000
_KILL_ON_JOB_CLOSE = 0x2000
_ACCOUNTING_INFORMATION = 1
_EXTENDED_LIMIT_INFORMATION = 9
_TERMINATE, _SET_QUOTA, _SUSPEND_RESUME = 0x1, 0x100, 0x800


class _Limits(ctypes.Structure):
    """``JOBOBJECT_EXTENDED_LIMIT_INFORMATION``."""

    _fields_ = (
        ("user_times", c_int64 * 2),
        ("flags", DWORD),
        ("working_set_sizes", c_size_t * 2),
        ("active_processes", DWORD),
        ("affinity", c_size_t),
        ("priority_and_scheduling_class", DWORD * 2),
        ("io_counters", c_int64 * 6),
        ("memory_limits_and_peaks", c_size_t * 4),
    )


class _Accounting(ctypes.Structure):
    """``JOBOBJECT_BASIC_ACCOUNTING_INFORMATION``."""

    _fields_ = (
        ("times", c_int64 * 4),
        ("page_faults", DWORD),
        ("total_processes", DWORD),
        ("active_processes", DWORD),
        ("terminated_processes", DWORD),
    )


class Job:
    """A job object whose members are killed when it is closed. Without ``holds_descendants``, children do not join."""

    def __init__(self, *, holds_descendants: bool = True) -> None:
        self._handle = api.open_handle("CreateJobObjectW", None, None)
        self._is_closed = False
        limits = _Limits(flags=_KILL_ON_JOB_CLOSE)
        if not holds_descendants:
            limits.flags |= _SILENT_BREAKAWAY_OK
        self._call("SetInformationJobObject", _EXTENDED_LIMIT_INFORMATION, byref(limits), sizeof(limits))

    def start(self, argv: Sequence[str], *, creationflags: int = 0, **options: Any) -> subprocess.Popen[bytes]:
        """Start a member, with the options of ``subprocess.Popen``."""
        process = subprocess.Popen(argv, creationflags=creationflags | CREATE_SUSPENDED, **options)  # noqa: S603
        self.adopt(process.pid)
        return process

    def adopt(self, pid: int) -> None:
        """Make a suspended process a member and let it run. If that fails, it is killed."""
        process = api.open_handle("OpenProcess", _TERMINATE | _SET_QUOTA | _SUSPEND_RESUME, False, pid)
        try:
            self._call("AssignProcessToJobObject", process)
            _resume(process)
        except BaseException:
            api.call("kernel32", "TerminateProcess", process, _KILLED)
            raise
        finally:
            api.close_handle(process)

    def is_empty(self) -> bool:
        if self._is_closed:
            return True
        counts = _Accounting()
        self._call("QueryInformationJobObject", _ACCOUNTING_INFORMATION, byref(counts), sizeof(counts), None)
        return not counts.active_processes

    def kill(self, exit_code: int = _KILLED) -> None:
        """Kill all members, without waiting for them."""
        if not self._is_closed:
            self._call("TerminateJobObject", exit_code)

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            api.close_handle(self._handle)

    def _call(self, name: str, *arguments: object) -> None:
        api.call("kernel32", name, self._handle, *arguments)


def _resume(process: object) -> None:
    """Resume a process as psutil does. ``ResumeThread`` would need a handle that ``subprocess`` has closed."""
    ntdll = api.library("ntdll")
    if status := ntdll.NtResumeProcess(process):
        raise ctypes.WinError(ntdll.RtlNtStatusToDosError(status))
