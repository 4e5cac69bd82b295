"""The calls that each client library makes. It reads every pod's name and image, and a ConfigMap's entries."""

import asyncio
import gc
import json
import sys
from collections.abc import Awaitable, Callable
from time import process_time
from typing import NamedTuple, Protocol

FEW, MANY = "few", "many"
PODS = {FEW: 20, MANY: 2000}
"""The number of pods, by namespace."""
POD = "web-o00000"
LARGE = {f"key-{number:03}": "x" * 1000 for number in range(500)}


class Library(Protocol):
    """Each method returns how many pods or entries it has read."""

    async def get_pod(self) -> int: ...
    async def get_large(self) -> int: ...
    async def list_pods(self, namespace: str) -> int: ...
    async def watch_pods(self, namespace: str) -> int: ...
    async def label_pod(self) -> int: ...
    async def patch_large(self) -> int: ...


class Row(NamedTuple):
    name: str
    label: str
    calls: int
    call: Callable[[Library], Awaitable[int]]
    expected: int


ROWS = (
    Row("list-large", "List 2,000 pods", 6, lambda library: library.list_pods(MANY), PODS[MANY]),
    Row("list-small", "List 20 pods", 100, lambda library: library.list_pods(FEW), PODS[FEW]),
    Row("watch", "Watch 2,000 pods' events", 3, lambda library: library.watch_pods(MANY), PODS[MANY]),
    Row("get-small", "Get a pod", 500, lambda library: library.get_pod(), 1),
    Row("get-large", "Get a ConfigMap of 500 kB", 100, lambda library: library.get_large(), len(LARGE)),
    Row("patch-small", "Patch a pod's label", 200, lambda library: library.label_pod(), 1),
    Row("patch-large", "Patch all of a ConfigMap of 500 kB", 50, lambda library: library.patch_large(), len(LARGE)),
)


def main(create: Callable[[], Library]) -> None:
    """Print the CPU milliseconds of one call of each row, as JSON."""

    async def measure() -> dict[str, float]:
        library = create()
        return {row.name: await _milliseconds(library, row) for row in ROWS}

    json.dump(asyncio.run(measure()), sys.stdout)


async def _milliseconds(library: Library, row: Row) -> float:
    """Return the mean CPU time of a call. A median would leave out the rare, long garbage collections."""
    if (found := await row.call(library)) != row.expected:
        raise AssertionError(f"{row.name} has read {found}, not {row.expected}")
    gc.collect()
    began = process_time()
    for _ in range(row.calls):
        await row.call(library)
    return (process_time() - began) * 1000 / row.calls
