"""Configuration of the ``wasm`` processor."""

from typing import Any, Literal

import msgspec

from sextant._shared.foundation.path_access import ReadPath
from sextant._systems.collector.component import Config, Duration


class Runtime(Config, frozen=True):
    """otelwasm's ``runtime`` section. It is accepted, but modules are always compiled."""

    mode: Literal["interpreter", "compiled"] = "compiled"


class WasmConfig(Config, frozen=True):
    path: ReadPath[str] = ""
    plugin_config: dict[str, Any] = msgspec.field(default_factory=dict)
    runtime: Runtime = Runtime()
    image_policy: ReadPath[str] = ""
    timeout: Duration = Duration(5.0)
    memory_mib: int = 512
    error_mode: Literal["propagate", "ignore"] = "propagate"

    def __post_init__(self) -> None:
        if not self.path:
            raise ValueError("path is required")
        if self.timeout <= 0 or self.memory_mib <= 0:
            raise ValueError("timeout and memory_mib must be greater than 0")
