"""Plug-ins that are WebAssembly modules made for kube-scheduler-wasm-extension."""
