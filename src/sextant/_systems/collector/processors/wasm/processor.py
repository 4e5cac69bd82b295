"""Passes each encoded batch to a WebAssembly guest that runs in its own thread."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Limits
from sextant._shared.wasm.loading import load_module
from sextant._systems.collector.component import Consumer, Level, Payload, PermanentError, Processor, Settings, Signal
from sextant._systems.collector.pdata.validation import MalformedError, received
from sextant._systems.collector.processors.wasm.abi import HOST, OtelGuest
from sextant._systems.collector.processors.wasm.config import WasmConfig


class WasmProcessor(Processor):
    """The ``wasm`` processor. Guest output is validated like untrusted input, and a failed guest is replaced."""

    needs = Level.RAW
    mutates = False

    def __init__(self, signal: Signal, config: WasmConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._signal = signal
        self._config = config
        self._logger = settings.logger
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="otelwasm")
        self._guest: OtelGuest | None = None

    async def start(self, host: Host) -> None:
        await super().start(host)
        self._module = await load_module(self._config.path, HOST, self._config.image_policy)
        self._guest = await asyncio.wrap_future(self._thread.submit(self._new_guest))

    async def stop(self) -> None:
        await asyncio.to_thread(self._thread.shutdown, cancel_futures=True)
        guest, self._guest = self._guest, None
        try:
            if guest:
                await asyncio.to_thread(guest.shut_down)
        except WasmError as error:
            self._logger.warning("%s: %s", self._config.path, error)

    async def consume(self, payload: Payload) -> None:
        try:
            result = await asyncio.wrap_future(self._thread.submit(self._process, payload.data))
            if result is not None:
                payload = received(self._signal, result, payload.client)
        except (WasmError, MalformedError) as error:
            if self._config.error_mode == "propagate":
                raise PermanentError(f"wasm: error processing {self._signal}: {error}") from error
            self._logger.warning("%s failed, the batch is passed on: %s", self._config.path, error)
        if payload.size:
            await self.next.consume(payload)

    def _new_guest(self) -> OtelGuest:
        config = self._config
        limits = Limits(config.timeout, config.memory_mib << 20)
        return OtelGuest(self._module, limits, self._signal, msgspec.json.encode(config.plugin_config), self._logger)

    def _process(self, batch: bytes) -> bytes | None:
        guest, self._guest = self._guest or self._new_guest(), None
        result = guest.process(batch)
        self._guest = guest
        return result
