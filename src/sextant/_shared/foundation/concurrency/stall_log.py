"""A log of the event loop's stalls and their places, for profiling. It costs some hundred wake-ups a second.

A task beats on the loop. While a beat is overdue, a thread samples the loop's stack. Compiled code has no frames, so
its place is that of the nearest caller in Python. Stalls are judged by CPU time, which a busy machine does not inflate.
"""

import gc
import sys
import threading
import time
import traceback
from collections import Counter
from itertools import islice
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock

STALL_LOG_VARIABLE: Final = "SEXTANT_STALL_LOG"
STALL_SECONDS: Final = 0.01
_BEAT_SECONDS: Final = 0.002
_SAMPLE_SECONDS: Final = 0.004
_FRAMES: Final = 8


class StallLog:
    """Appends a line to ``file`` for each stall. ``name`` tells apart the processes that share it."""

    def __init__(self, file: Path, name: str, clock: Clock) -> None:
        self._file = file
        self._name = name
        self._clock = clock
        self._places: list[str] = []
        self._collecting_seconds = 0.0
        self._collection_began = 0.0

    async def run(self) -> None:
        """Watch the running loop until cancelled."""
        self._file.touch()
        stop = threading.Event()
        threading.Thread(target=self._sample, args=(threading.get_ident(), stop), name="stalls", daemon=True).start()
        gc.callbacks.append(self._time_collection)
        try:
            while True:
                await self._beat()
        finally:
            gc.callbacks.remove(self._time_collection)
            stop.set()

    async def _beat(self) -> None:
        self._places = []
        self._collecting_seconds = 0.0
        process_before, loop_before = time.process_time(), time.thread_time()
        await self._clock.sleep(_BEAT_SECONDS)
        seconds = time.process_time() - process_before
        if seconds >= STALL_SECONDS:
            self._write(seconds, time.thread_time() - loop_before)

    def _write(self, seconds: float, loop_seconds: float) -> None:
        places = Counter(self._places)
        place = max(places, key=places.__getitem__, default="unknown")
        shares = f"loop {loop_seconds * 1000:.0f}, gc {self._collecting_seconds * 1000:.0f}"
        with self._file.open("a") as log:
            log.write(f"{seconds * 1000:.0f} ms ({shares}) {self._name}: {place}\n")

    def _time_collection(self, phase: str, _: dict[str, int]) -> None:
        if phase == "start":
            self._collection_began = time.thread_time()
        else:
            self._collecting_seconds += time.thread_time() - self._collection_began

    def _sample(self, thread: int, stop: threading.Event) -> None:
        places = self._places
        while not stop.wait(_SAMPLE_SECONDS):
            if places is self._places:  # no beat since the last look
                places.append(_place_of(thread))
            places = self._places


def _place_of(thread: int) -> str:
    stack = traceback.walk_stack(sys._current_frames()[thread])  # noqa: SLF001 - the documented way
    places = (f"{frame.f_globals.get('__name__')}:{frame.f_code.co_name}" for frame, _ in islice(stack, _FRAMES))
    return " < ".join(place.removeprefix("sextant.") for place in places)
