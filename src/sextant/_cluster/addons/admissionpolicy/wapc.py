"""waPC (WebAssembly Procedure Calls), the protocol by which the host and a Kubewarden policy call each other.

A call is an operation name and a byte payload.
"""

import logging
from collections.abc import Callable, Sequence

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Guest, HostFunctions, Limits, Module
from sextant._shared.wasm.memory import Memory

type HostCall = Callable[[str, bytes], bytes]
"""The handler of a policy's calls to the host.

It takes ``BINDING/NAMESPACE/OPERATION`` and a payload. A ``SextantError`` that it raises is returned to the policy as
the call's error.
"""

logger = logging.getLogger("sextant.policies")


class WapcGuest(Guest):
    def __init__(self, module: Module, limits: Limits, host_call: HostCall) -> None:
        self._host_call = host_call
        self._operation = self._request = self._response = self.host_response = self.host_error = b""
        self._error = "it gave no reason"
        super().__init__(module, limits)
        if "wapc_init" in module.functions:
            with self.turn():
                self.call("wapc_init")

    def invoke(self, operation: str, payload: bytes) -> bytes:
        self._operation, self._request, self._response = operation.encode(), payload, b""
        with self.turn():
            if self.call("__guest_call", len(self._operation), len(payload)) != 1:
                raise WasmError(f"{operation}: {self._error}")
        return self._response

    def give_request(self, operation: int, payload: int) -> None:
        self.memory.write(operation, self._operation)
        self.memory.write(payload, self._request)

    def take_response(self, address: int, size: int) -> None:
        self._response = self.memory.read(address, size)

    def take_error(self, address: int, size: int) -> None:
        self._error = self.memory.text(address, size)

    def call_host(self, *places: int) -> int:
        self.host_response, self.host_error = ask_host(self._host_call, self.memory, places)
        return int(not self.host_error)


def ask_host(host_call: HostCall, memory: Memory, places: Sequence[int]) -> tuple[bytes, bytes]:
    """Run a waPC host call whose arguments are in guest memory, and return ``(response, error)``.

    ``places`` holds a pointer and a length for each of binding, namespace, operation and payload.
    """
    name = "/".join(memory.text(*places[at : at + 2]) for at in (0, 2, 4))
    payload = memory.read(*places[6:])
    try:
        return host_call(name, payload), b""
    except SextantError as error:
        return b"", str(error).encode()


HOST: HostFunctions = {
    "wapc": {
        "__guest_request": WapcGuest.give_request,
        "__guest_response": WapcGuest.take_response,
        "__guest_error": WapcGuest.take_error,
        "__host_call": WapcGuest.call_host,
        "__host_response_len": lambda guest: len(guest.host_response),
        "__host_response": lambda guest, address: guest.memory.write(address, guest.host_response),
        "__host_error_len": lambda guest: len(guest.host_error),
        "__host_error": lambda guest, address: guest.memory.write(address, guest.host_error),
        "__console_log": lambda guest, *text: logger.debug("a policy says %r", guest.memory.text(*text)),
    }
}
