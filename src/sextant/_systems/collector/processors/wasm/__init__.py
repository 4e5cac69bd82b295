"""The ``wasm`` processor, which runs a WebAssembly module that implements the otelwasm ABI."""
