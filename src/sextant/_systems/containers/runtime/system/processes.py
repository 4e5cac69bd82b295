"""Finds and measures the processes of a container that has no cgroup, as on a rootless node. The functions block.

A container's processes are those in the mount namespace of its first one, which includes those of ``exec``.
"""

import contextlib
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

_NANOSECONDS_PER_TICK = 10**9 // os.sysconf("SC_CLK_TCK")


class ProcessUsage(NamedTuple):
    """What processes use. Times and faults include the children that they have waited for.

    Memory is the proportional set size, so a page that several processes share counts once. Unlike a cgroup's figure,
    it lacks the page cache that no process maps, and the kernel's memory.
    """

    user_ns: int = 0
    kernel_ns: int = 0
    memory_bytes: int = 0
    anonymous_bytes: int = 0
    page_faults: int = 0
    major_page_faults: int = 0
    threads: int = 0

    @property
    def cpu_ns(self) -> int:
        return self.user_ns + self.kernel_ns


def container_pids(first_pid: int) -> list[int]:
    """Return the processes of the container whose first process is ``first_pid``; none if that has ended."""
    try:
        namespace = Path(f"/proc/{first_pid}/ns/mnt").stat()
    except OSError:
        return []
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            if os.path.samestat((process / "ns/mnt").stat(), namespace):
                pids.append(int(process.name))
    return pids


def uids_of(pids: Iterable[int]) -> set[int]:
    """Return the effective user ids of the processes that still exist."""
    uids = set()
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            uids.add(int(Path(f"/proc/{pid}/status").read_bytes().partition(b"\nUid:")[2].split()[1]))
    return uids


def usage_of(pids: Iterable[int]) -> ProcessUsage:
    """Return the sum over the processes that still exist."""
    usages = []
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            usages.append(_read_usage(pid))
    return ProcessUsage(*map(sum, zip(*usages, strict=True)))


def _read_usage(pid: int) -> ProcessUsage:
    fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()
    minor, children_minor, major, children_major, user, kernel, children_user, children_kernel = map(int, fields[7:15])
    kibibytes = dict(re.findall(r"(\w+): +(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text()))
    return ProcessUsage(
        user_ns=(user + children_user) * _NANOSECONDS_PER_TICK,
        kernel_ns=(kernel + children_kernel) * _NANOSECONDS_PER_TICK,
        memory_bytes=int(kibibytes.get("Pss", 0)) * 1024,
        anonymous_bytes=int(kibibytes.get("Pss_Anon", 0)) * 1024,
        page_faults=minor + children_minor + major + children_major,
        major_page_faults=major + children_major,
        threads=int(fields[17]),
    )
