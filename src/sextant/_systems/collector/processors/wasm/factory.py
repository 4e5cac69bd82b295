"""The factory of ``wasm``."""

from sextant._systems.collector.component import Signal, Stability, processor
from sextant._systems.collector.processors.wasm.config import WasmConfig
from sextant._systems.collector.processors.wasm.processor import WasmProcessor

FACTORY = processor("wasm", WasmConfig, WasmProcessor, dict.fromkeys(Signal, Stability.ALPHA))
