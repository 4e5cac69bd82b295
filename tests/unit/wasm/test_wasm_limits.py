"""Whatever a guest does ends in an error that says so."""

import struct

import pytest

from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Guest, Limits, Module
from tests.support.wasmmodules import ENDLESS, GREEDY, call, data

AN_HOUR = struct.pack("<QB7xI4xQ16x", 0, 0, 1, 3600 * 10**9)


def guest(body, more="", seconds=20):
    code = f"""(module
      (import "host" "take" (func $take (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "fd_prestat_get" (func $directory (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "environ_sizes_get" (func $environment (param i32 i32) (result i32)))
      (memory (export "memory") 1) {data(0, struct.pack("<II", 8, 4) + b"help")} {data(64, AN_HOUR)}
      (func (export "pages") (result i32) memory.size)
      (func $main (export "main") (result i32) {body} (return (i32.const 0))) {more})"""
    host = {"host": {"take": lambda guest, *place: len(guest.memory.read(*place))}}
    return Guest(Module(code.encode(), host), Limits(seconds, 16 << 20, 1 << 20))


def run(instance, name="main"):
    with instance.turn():
        return instance.call(name)


@pytest.mark.parametrize(
    ("body", "told"),
    [
        ("(call $main)", "call stack exhausted"),
        (call("take", 65535, 2), "2 bytes at address 65535 are outside"),
        (call("take", -1, -1), "outside its memory"),
        (f"(loop $again {call('take', 0, 65536)} (br $again))", "more than 1048576 bytes"),
        (f"{call('write', 2, 0, 1, 32)} unreachable", "unreachable.*it printed 'help'"),
    ],
)
def test_a_fault_is_named(body, told):
    with pytest.raises(WasmError, match=told):
        run(guest(body))


@pytest.mark.parametrize(
    ("body", "more"),
    [
        (ENDLESS, ""),
        (call("poll", 64, 128, 1, 32) + ENDLESS, ""),
        ("", f"(func $s {ENDLESS}) (start $s)"),
        ("", f'(func (export "_start") {ENDLESS})'),
    ],
)
def test_time_ends_loops_and_sleeps_even_at_the_start(body, more):
    with pytest.raises(WasmError, match=r"more than 0\.05 s"):
        run(guest(body, more, 0.05))


def test_memory_stops_growing_at_the_limit():
    greedy = guest(GREEDY)
    with pytest.raises(WasmError):
        run(greedy)
    assert run(greedy, "pages") == 201


def test_it_has_no_directory_and_no_environment():
    assert run(guest(f"(return {call('directory', 3, 0)})")) == 8
    assert run(guest(f"{call('environment', 0, 4)} (return (i32.load (i32.const 0)))")) == 0


@pytest.mark.parametrize(
    ("code", "told"),
    [
        (b"", "not a WebAssembly"),
        (b"\0asm\1\0\0\0\xff", "not a WebAssembly"),
        (b'(module (memory (export "memory") 1 1 shared))', "not a WebAssembly"),
        (b"(module)", "exports no memory"),
        (b'(module (import "env" "f" (func)) (memory (export "memory") 1))', "imports env f"),
        (b'(module (memory (export "memory") 60000))', "exceeds memory limits"),
    ],
)
def test_what_cannot_be_loaded(code, told):
    with pytest.raises(WasmError, match=told):
        Guest(Module(code, {}), Limits())
