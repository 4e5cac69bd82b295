"""Bounds-checked access to a guest's memory. No view is kept, as the memory moves when it grows."""

import ctypes
from typing import Any

from sextant._shared.wasm.errors import WasmError

MAX_TEXT_BYTES = 4096


class Memory:
    def __init__(self, native: Any, store: Any, output_bytes: int) -> None:
        self._native = native
        self._store = store
        self._output_bytes = output_bytes
        self.bytes_read = 0

    def read(self, address: int, size: int) -> bytes:
        place = self._place(address, size)
        self.bytes_read += size
        if self.bytes_read > self._output_bytes:
            raise WasmError(f"it put out more than {self._output_bytes} bytes")
        return ctypes.string_at(place, size)

    def text(self, address: int, size: int) -> str:
        """Read a UTF-8 string from the guest's memory, truncated to a length that is suitable for logging."""
        return self.read(address, min(size, MAX_TEXT_BYTES)).decode(errors="replace")

    def write(self, address: int, data: bytes) -> None:
        ctypes.memmove(self._place(address, len(data)), data, len(data))

    def offer(self, data: bytes, address: int, room: int) -> int:
        """Write ``data`` to a guest buffer of ``room`` bytes if it fits, and return its size either way.

        The guest can then retry with a larger buffer.
        """
        if len(data) <= room:
            self.write(address, data)
        return len(data)

    def _place(self, address: int, size: int) -> int:
        if address < 0 or size < 0 or address + size > self._native.data_len(self._store):
            raise WasmError(f"{size} bytes at address {address} are outside its memory")
        return (ctypes.cast(self._native.data_ptr(self._store), ctypes.c_void_p).value or 0) + address
