"""The WebAssembly error type."""

from sextant.foundation.errors import SextantError


class WasmError(SextantError):
    """A module cannot be loaded, has trapped, has passed a limit or has broken its interface."""
