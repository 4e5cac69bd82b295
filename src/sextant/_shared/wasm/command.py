"""The main process of a WebAssembly container: runs one WASI program and exits with its exit code.

Usage: ``command.py DIRECTORIES MODULE ARGUMENT...``. DIRECTORIES is a JSON object that maps guest paths to paths of
this process. Variables that begin with ``GUEST_`` form the guest's environment. Only this file and wasmtime are in the
container, so it imports nothing from Sextant.
"""

import json
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module

PREFIX = "GUEST_"
CANNOT_RUN = 126
TRAPPED = 128 + signal.SIGABRT


def run(directories: str, module: str, *arguments: str) -> int:
    wasmtime = import_module("wasmtime")
    wasi = wasmtime.WasiConfig()
    wasi.argv = list(arguments)
    wasi.env = [(name.removeprefix(PREFIX), value) for name, value in os.environ.items() if name.startswith(PREFIX)]
    wasi.inherit_stdin()
    wasi.inherit_stdout()
    wasi.inherit_stderr()
    store = wasmtime.Store()
    linker = wasmtime.Linker(store.engine)
    linker.define_wasi()
    try:
        for name, path in json.loads(directories).items():
            wasi.preopen_dir(path, name)
        store.set_wasi(wasi)
        exports = linker.instantiate(store, wasmtime.Module.from_file(store.engine, module)).exports(store)
        if exports.get("_start") is None:
            return _fail(f"{arguments[0]} is no WASI program: it exports no _start", CANNOT_RUN)
        exports["_start"](store)
    except wasmtime.ExitTrap as exit_:
        return int(exit_.code)
    except wasmtime.Trap as trap:
        return _fail(f"{arguments[0]}: {trap}", TRAPPED)
    except (wasmtime.WasmtimeError, OSError) as error:
        return _fail(f"cannot run {arguments[0]}: {error}", CANNOT_RUN)
    return 0


def _fail(text: str, code: int) -> int:
    sys.stderr.write(f"{text}\n")
    return code


if __name__ == "__main__":
    # a container's first process gets only the signals that it handles, and Python handles them in its main thread
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, lambda received, _: os._exit(128 + received))
    sys.exit(ThreadPoolExecutor(1).submit(run, *sys.argv[1:]).result())
