"""The factory of ``wasm``."""

from sextant.telemetry.component import Signal, Stability, processor
from sextant.telemetry.processors.wasm.config import WasmConfig
from sextant.telemetry.processors.wasm.processor import WasmProcessor

FACTORY = processor("wasm", WasmConfig, WasmProcessor, dict.fromkeys(Signal, Stability.ALPHA))
