"""Kubewarden's WASI policies: the operation is an argument, the request is on stdin, and the response on stdout."""

from sextant._cluster.addons.admissionpolicy.wapc import HostCall, ask_host
from sextant._shared.wasm.guest import Guest, HostFunctions, Limits, Module


class ProgramGuest(Guest):
    """A WASI policy instance. Creating it runs the program to completion."""

    def __init__(self, module: Module, limits: Limits, host_call: HostCall, operation: str, payload: bytes) -> None:
        self._host_call = host_call
        self._input, self.output = bytearray(payload), bytearray()
        super().__init__(module, limits, ("policy.wasm", operation.replace("_", "-")))

    def put_out(self, file: int, data: bytes, /) -> None:
        if file == 1:
            self.output += data
        else:
            super().put_out(file, data)

    def take_in(self, size: int, /) -> bytes:
        data = bytes(self._input[:size])
        del self._input[:size]
        return data

    def call_host(self, *places: int) -> int:
        """Handle a call from the WASI policy to the host, and return 0 on success or 1 on error.

        ``places`` holds a pointer and a length for each of binding, namespace, operation and payload. The response or
        error replaces the rest of the policy's standard input.
        """
        response, error = ask_host(self._host_call, self.memory, places)
        self._input = bytearray(error or response)
        return int(bool(error))


HOST: HostFunctions = {name: {"call": ProgramGuest.call_host} for name in ("host", "kubewarden:javy/host")}
