"""The process-wide wasmtime engine, and the epoch ticks that interrupt calls on timeout."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from sextant._shared.foundation.extras import import_extra

TICK_SECONDS = 0.01
_making = threading.Lock()


class Engine:
    """The wasmtime engine. Its epoch advances in real time, and only while a guest is running."""

    def __init__(self) -> None:
        self.library: Any = import_extra("wasmtime", "wasm")
        config = self.library.Config()
        config.epoch_interruption = True
        config.wasm_threads = False  # a guest that waits on a shared memory would not see the ticks
        try:
            config.cache = True  # a module of Go takes half a minute to compile
        except self.library.WasmtimeError as error:
            logging.getLogger("sextant.wasm").info("compiled modules are not kept: %s", error)
        self.native = self.library.Engine(config)
        self._calls = 0
        self._changed = threading.Condition()
        threading.Thread(target=self._tick, name="wasm-ticks", daemon=True).start()

    @contextmanager
    def ticking(self) -> Iterator[None]:
        with self._changed:
            self._calls += 1
            self._changed.notify()
        try:
            yield
        finally:
            with self._changed:
                self._calls -= 1

    def _tick(self) -> None:
        pause = threading.Event()
        while not pause.wait(TICK_SECONDS):
            self.native.increment_epoch()
            with self._changed:
                self._changed.wait_for(lambda: self._calls)


_engine = cache(Engine)


def engine() -> Engine:
    with _making:
        return _engine()
