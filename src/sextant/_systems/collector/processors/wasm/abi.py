"""The otelwasm ABI: version 1, where the host pushes a batch, and the earlier one, where the guest pulls it."""

import logging
from functools import partial

from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Guest, HostFunctions, Limits, Module
from sextant._systems.collector.component import Signal

LOG_LINES = 100
"""Maximum number of guest log lines per batch."""
_FLAGS = {Signal.METRICS: 1, Signal.LOGS: 2, Signal.TRACES: 4}
_LEVELS = {2: logging.INFO, 3: logging.WARNING, 4: logging.ERROR}


class OtelGuest(Guest):
    """A running WebAssembly processor instance for one signal."""

    def __init__(self, module: Module, limits: Limits, signal: Signal, config: bytes, logger: logging.Logger) -> None:
        self._signal, self._config, self._logger = signal, config, logger
        self._is_v1 = "abi_version_v1" in module.functions
        self._batch, self._reason, self._lines = b"", "", 0
        self._results: list[bytes] = []
        super().__init__(module, limits)
        self._entry = f"otelwasm_consume_{signal}" if self._is_v1 else f"process{signal.title()}"
        with self.turn():
            supported = self.call("get_supported_telemetry" if self._is_v1 else "getSupportedTelemetry")
            if not supported & _FLAGS[signal] or self._entry not in module.functions:
                raise WasmError(f"the module does not process {signal}")
            if self._is_v1:
                self._succeed("start")

    def process(self, batch: bytes) -> bytes | None:
        """Process an encoded batch and return the result, or None if it is unchanged."""
        self._batch, self._results, self._lines = batch, [], 0
        with self.turn():
            self._succeed(self._entry, *(self._push(batch) if self._is_v1 else ()))
        return b"".join(self._results) if self._results else None

    def shut_down(self) -> None:
        if self._is_v1:
            with self.turn():
                self._succeed("shutdown")

    def _push(self, batch: bytes) -> tuple[int, int]:
        address = self.call("alloc", len(batch)) & 0xFFFFFFFF
        if batch and not address:
            raise WasmError(f"alloc: no room for {len(batch)} bytes")
        self.memory.write(address, batch)
        return address, len(batch)

    def _succeed(self, name: str, *arguments: int) -> None:
        self._reason = ""
        if status := self.call(name, *arguments):
            raise WasmError(f"{name}: {self._reason or f'status {status}'}")

    def give_batch(self, address: int, room: int) -> int:
        return self.memory.offer(self._batch, address, room)

    def give_config(self, address: int, room: int) -> int:
        return self.memory.offer(self._config, address, room)

    def take_result(self, address: int, size: int, *, signal: Signal) -> None:
        if signal is not self._signal:
            raise WasmError(f"it put out {signal} in a pipeline of {self._signal}")
        if not self._is_v1:
            self._results.clear()
        self._results.append(self.memory.read(address, size))

    def take_reason(self, address: int, size: int) -> None:
        self._reason = self.memory.text(address, size)

    def log(self, level: int, address: int, size: int) -> None:
        self._lines += 1
        if self._lines <= LOG_LINES:
            self._logger.log(_LEVELS.get(level, logging.DEBUG), "%s", repr(self.memory.text(address, size)))


HOST: HostFunctions = {
    "otelwasm": {
        **{f"set_result_{signal}": partial(OtelGuest.take_result, signal=signal) for signal in _FLAGS},
        "get_plugin_config": OtelGuest.give_config,
        "set_status_reason": OtelGuest.take_reason,
        "get_shutdown_requested": lambda _: 0,
        "log": OtelGuest.log,
    },
    "opentelemetry.io/wasm": {
        **{f"setResult{signal.title()}": partial(OtelGuest.take_result, signal=signal) for signal in _FLAGS},
        **{f"current{signal.title()}": OtelGuest.give_batch for signal in _FLAGS},
        "getPluginConfig": OtelGuest.give_config,
        "setResultStatusReason": OtelGuest.take_reason,
        "getShutdownRequested": lambda _: 0,
    },
}
