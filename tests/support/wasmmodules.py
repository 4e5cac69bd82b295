"""WebAssembly for tests: bodies that misbehave, and modules that others wrote."""

import pytest

from tests.support.peers import PEERS

pytest.importorskip("wasmtime")

ENDLESS = "(loop $again (br $again))"
GREEDY = "(loop $again (br_if $again (i32.ne (memory.grow (i32.const 100)) (i32.const -1)))) unreachable"


def data(address, content):
    escaped = "".join(f"\\{byte:02x}" for byte in content)
    return f'(data (i32.const {address}) "{escaped}")'


def call(name, *numbers):
    return f"(call ${name} {' '.join(f'(i32.const {number})' for number in numbers)})"


def made_by_others(name):
    """A module in the folder ``wasm`` of the peers, built from its makers' source."""
    path = PEERS / "wasm" / f"{name}.wasm"
    if not path.exists():
        pytest.skip(f"the WebAssembly module {name} is not installed at {path}")
    return path
