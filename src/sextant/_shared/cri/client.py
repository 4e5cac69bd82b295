"""A CRI client for users' programs, with dictionaries as messages. Upstream counterpart: k8s.io/cri-client."""

from collections.abc import AsyncGenerator, Mapping
from pathlib import Path
from typing import Any, Self

from google.protobuf.descriptor import FieldDescriptor

from sextant._shared.cri.api import IMAGES, MESSAGE_BYTES, RUNTIME, SCHEMA
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.grpc import GrpcChannel
from sextant._shared.wire.grpc.stubs import Stub

__all__ = ["RuntimeClient"]

_PYTHON_TYPES: dict[int, type] = {
    FieldDescriptor.TYPE_STRING: str,
    FieldDescriptor.TYPE_BYTES: str,
    FieldDescriptor.TYPE_ENUM: str,
    FieldDescriptor.TYPE_BOOL: bool,
}
"""The other scalars of the CRI's requests are integers."""


class RuntimeClient:
    """The RuntimeService and ImageService of the runtime at ``socket``, a path with or without ``unix://``.

    A failed call raises ``GrpcError``. An unknown method, field or enum value raises ``ValueError`` and a value of the
    wrong type ``TypeError``, before anything is sent: a misspelt filter must not select every container.
    """

    def __init__(self, socket: str | Path) -> None:
        path = Path(str(socket).removeprefix("unix://")).absolute()
        self._channel = GrpcChannel(f"unix://{path}", message_bytes=MESSAGE_BYTES)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._channel.close()

    async def call(
        self, method: str, request: JSONMapping | None = None, *, timeout_seconds: float = 120.0
    ) -> JSONObject:
        """Call a unary method, such as ``ListContainers``, and return its response."""
        request = request or {}
        return await self._checked_stub(method, request, is_stream=False).call(method, request, timeout_seconds)

    def stream(self, method: str, request: JSONMapping | None = None) -> AsyncGenerator[JSONObject]:
        """Yield the responses of a streaming method, such as ``GetContainerEvents``."""
        request = request or {}
        return self._checked_stub(method, request, is_stream=True).stream(method, request)

    def _checked_stub(self, method: str, request: JSONMapping, *, is_stream: bool) -> Stub:
        for service in (RUNTIME, IMAGES):
            if signature := SCHEMA.methods(service).get(method):
                if signature.is_stream != is_stream:
                    raise ValueError(f"{method} needs {'stream()' if signature.is_stream else 'call()'}")
                _check_message(SCHEMA.descriptor(signature.request), request, method)
                return Stub(self._channel, SCHEMA, service)
        known = sorted([*SCHEMA.methods(RUNTIME), *SCHEMA.methods(IMAGES)])
        raise ValueError(f"unknown method {method!r} (valid values: {known})")


def _check_message(descriptor: Any, message: Any, path: str) -> None:
    _check_type(message, path, Mapping)
    fields = {field.json_name: field for field in descriptor.fields}
    for name, value in message.items():
        if name not in fields:
            raise ValueError(f"{path}: unknown field {name!r} (valid values: {sorted(fields)})")
        if value is not None:
            _check_field(fields[name], value, f"{path}.{name}")


def _check_field(field: Any, value: Any, path: str) -> None:
    if field.message_type and field.message_type.GetOptions().map_entry:
        _check_type(value, path, Mapping)
        for key, item in value.items():
            _check_value(field.message_type.fields_by_name["value"], item, f"{path}[{key}]")
    elif field.default_value == []:  # a repeated field, in every release of the library
        _check_type(value, path, list, tuple)
        for index, item in enumerate(value):
            _check_value(field, item, f"{path}[{index}]")
    else:
        _check_value(field, value, path)


def _check_value(field: Any, value: Any, path: str) -> None:
    if field.message_type:
        _check_message(field.message_type, value, path)
        return
    _check_type(value, path, _PYTHON_TYPES.get(field.type, int))
    if field.enum_type and value not in field.enum_type.values_by_name:
        raise ValueError(f"{path}: unknown value {value!r} (valid values: {list(field.enum_type.values_by_name)})")


def _check_type(value: Any, path: str, *allowed: type) -> None:
    if not isinstance(value, allowed):
        raise TypeError(f"{path}: want {allowed[0].__name__}, got {type(value).__name__}")
