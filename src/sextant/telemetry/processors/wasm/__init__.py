"""The processor ``wasm``: a WebAssembly module by otelwasm's interface."""
