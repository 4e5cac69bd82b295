"""The WebAssembly error type."""

from sextant._shared.foundation.errors import SextantError


class WasmError(SextantError):
    """A WebAssembly module failed to load, trapped, exceeded a limit or violated its ABI."""
