"""Compiled WebAssembly modules and their instances (guests).

A guest has no files, sockets or environment variables. It can only call the host functions it is given.
"""

import math
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from typing import Any

from sextant._shared.wasm import wasi
from sextant._shared.wasm.engine import TICK_SECONDS, engine
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.memory import Memory

MAX_TABLE_ELEMENTS = 1 << 20
_U32 = 0xFFFFFFFF

type HostFunctions = Mapping[str, Mapping[str, Callable[..., int | None]]]
"""The host functions that a guest may import, by import module and name.

Each takes the guest, then its arguments as unsigned 32-bit integers.
"""

_running = threading.local()
_linking = threading.Lock()


@dataclass(frozen=True, slots=True)
class Limits:
    """The resource limits of a WebAssembly instance.

    ``seconds`` and ``output_bytes`` (all bytes that the host reads from the instance) apply to each group of calls in a
    ``Guest.turn()`` block.
    """

    seconds: float = 2.0
    memory_bytes: int = 256 << 20
    output_bytes: int = 64 << 20


class Module:
    """A WebAssembly module, compiled from binary or text format and linked with its host functions.

    The constructor blocks while it compiles.
    """

    def __init__(self, code: bytes, host: HostFunctions) -> None:
        library, native = engine().library, engine().native
        try:
            self.native = library.Module(native, code)
        except library.WasmtimeError as error:
            raise WasmError(f"not a WebAssembly core module: {str(error).splitlines()[0]}") from error
        exports = {export.name: export.type for export in self.native.exports}
        if not isinstance(exports.get("memory"), library.MemoryType):
            raise WasmError("the module exports no memory")
        self.functions = frozenset(name for name, kind in exports.items() if isinstance(kind, library.FuncType))
        self.linker = library.Linker(native)
        self.linker.define_wasi()
        self.linker.allow_shadowing = True
        given = {wasi.MODULE: wasi.REPLACED, **host}
        with _linking:  # the library's table of callbacks has no lock of its own
            for imported in self.native.imports:
                function = given.get(imported.module, {}).get(imported.name)
                if function and isinstance(imported.type, library.FuncType):
                    typed = library.Val.i32 if imported.type.results == [library.ValType.i32()] else None
                    self.linker.define_func(
                        imported.module, imported.name, imported.type, partial(_call_host, function, typed)
                    )
                elif imported.module != wasi.MODULE:
                    raise WasmError(
                        f"the module imports {imported.module} {imported.name}, which this interface does not have"
                    )


def _call_host(function: Callable[..., int | None], typed: Callable[[int], object] | None, *arguments: int) -> object:
    """Call a host function. ``typed`` wraps its result, since the library is slow to find the type of a plain int."""
    result = function(_running.guest, *[argument & _U32 for argument in arguments])
    return result if typed is None or result is None else typed(result)


class Guest:
    """A module instance, used by one thread at a time. Each ABI is a subclass with its host functions' state.

    After a ``WasmError``, its memory is undefined: create a new instance.
    """

    memory: Memory

    def __init__(self, module: Module, limits: Limits, arguments: Sequence[str] = ()) -> None:
        library = engine().library
        self.module = module
        self.limits = limits
        self.printed = b""
        """The last bytes that the guest wrote to standard output and error in the current ``turn()`` block."""
        self._store = library.Store(engine().native)
        self._store.set_limits(limits.memory_bytes, MAX_TABLE_ELEMENTS, instances=1, tables=4, memories=1)
        system = library.WasiConfig()
        system.argv = list(arguments)
        self._store.set_wasi(system)
        with self._timed():
            self._exports = self._guarded("instantiate", module.linker.instantiate, module.native).exports(self._store)
        self.memory = Memory(self._exports["memory"], self._store, limits.output_bytes)
        with self.turn():
            for name in sorted({"_initialize", "_start"} & module.functions)[:1]:
                self._guarded(name, partial(wasi.run_to_exit, self._exports[name]))

    def turn(self) -> AbstractContextManager[None]:
        """Return a context manager in which all calls to the guest share one time limit and one output limit."""
        self.printed = b""
        self.memory.bytes_read = 0
        return self._timed()

    def call(self, name: str, *arguments: int) -> int:
        """Call an exported WebAssembly function, inside a ``turn()`` block. A function without a result returns 0."""
        if name not in self.module.functions:
            raise WasmError(f"the module exports no function {name}")
        result = self._guarded(name, self._exports[name], *arguments) or 0
        if not isinstance(result, int):
            raise WasmError(f"{name} does not return a whole number")
        return result

    def put_out(self, _file: int, data: bytes, /) -> None:
        """Handle a guest's write to standard output (1) or standard error (2)."""
        self.printed = (self.printed + data)[-wasi.PRINTED_BYTES :]

    def take_in(self, _size: int, /) -> bytes:
        """Handle a guest's read of standard input, which is empty unless a subclass provides it."""
        return b""

    def _timed(self) -> AbstractContextManager[None]:
        self._store.set_epoch_deadline(math.ceil(self.limits.seconds / TICK_SECONDS) + 1)
        return engine().ticking()

    def _guarded(self, name: str, function: Callable[..., Any], *arguments: object) -> Any:
        _running.guest = self
        try:
            return function(self._store, *arguments)
        except Exception as error:  # also what host functions raise over the guest's arguments
            cause = str(error).strip().rpartition("\n")[2].strip()
            if cause.endswith("wasm trap: interrupt"):
                cause = f"it took more than {self.limits.seconds:g} s"
            printed = self.printed.decode(errors="replace").strip()
            raise WasmError(f"{name}: {cause}" + (f"; it printed {printed!r}" if printed else "")) from error
        finally:
            _running.guest = None
