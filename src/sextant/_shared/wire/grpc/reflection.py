"""gRPC server reflection, v1 and v1alpha, for tools like grpcurl.

The descriptors are encoded FileDescriptorProtos; only the names in them are read.
"""

from collections.abc import Iterable, Iterator

from sextant._shared.wire.grpc.calls import StreamCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import Services
from sextant._shared.wire.proto.codec import Fields, ProtoError, Schema

_PATHS = tuple(f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo" for version in ("v1", "v1alpha"))
_SCHEMA = Schema("""
Request: 1 host string, 3 filename ?string, 4 symbol ?string, 5 extension ?bytes, 6 extensions_of ?string, 7 list ?bytes
Response: 1 host string, 2 request bytes, 4 files Files, 6 services Services, 7 error Error
Files: 1 descriptors *bytes
Services: 1 services *Named
Error: 1 code int32, 2 message string
File: 1 name string, 2 package string, 3 dependencies *string, 4 messages *Message, 5 enums *Named, 6 services *Named
Message: 1 name string, 3 messages *Message, 4 enums *Named
Named: 1 name string
""")


class Descriptors:
    """An index of protobuf file descriptors, by file name and by symbol, for gRPC reflection."""

    def __init__(self, files: Iterable[bytes]) -> None:
        self._files: dict[str, bytes] = {}
        self._dependencies: dict[str, list[str]] = {}
        self._symbols: dict[str, str] = {}
        for data in files:
            self._add(data)

    def file(self, name: str) -> list[bytes] | None:
        """Return the encoded descriptors of the .proto file ``name`` and its transitive imports; None if unknown."""
        if name not in self._files:
            return None
        names = [name]
        for found in names:
            names += [other for other in self._dependencies[found] if other in self._files and other not in names]
        return [self._files[found] for found in names]

    def file_of(self, symbol: str) -> list[bytes] | None:
        """Return the encoded descriptors of the .proto file that defines ``symbol`` and of its transitive imports.

        ``symbol`` is the full name of a message, enum, service or method. Returns None if it is unknown.
        """
        name = self._symbols.get(symbol) or self._symbols.get(symbol.rpartition(".")[0])
        return None if name is None else self.file(name)

    def _add(self, data: bytes) -> None:
        file = _SCHEMA["File"].decode(data)
        name: str = file.get("name", "")
        self._files[name] = data
        self._dependencies[name] = file.get("dependencies", [])
        self._symbols |= dict.fromkeys(_symbols(file, file.get("package", "")), name)


def _symbols(descriptor: Fields, scope: str) -> Iterator[str]:
    """Yield the full names of the messages, enums and services in a file or message, whose full name is ``scope``."""
    for kind in ("messages", "enums", "services"):
        for inner in descriptor.get(kind, ()):
            yield (symbol := f"{scope}.{inner.get('name', '')}".removeprefix("."))
            yield from _symbols(inner, symbol)


class Reflection:
    """The gRPC reflection service, for the services currently registered in ``services``."""

    def __init__(self, services: Services, files: Iterable[bytes] = ()) -> None:
        self._services = services
        self._descriptors = Descriptors(files)

    def register(self) -> None:
        for path in _PATHS:
            self._services.stream(path, lambda call: _Conversation(self, call))

    def answer(self, request: bytes) -> bytes:
        """Return the ServerReflectionResponse to a ServerReflectionRequest."""
        question = _SCHEMA["Request"].decode(request)
        return _SCHEMA["Response"].encode({"host": question.get("host"), "request": request, **self._reply(question)})

    def _reply(self, question: Fields) -> Fields:
        if "list" in question:
            return {"services": {"services": [{"name": name} for name in self._services.services]}}
        for key, look_up in (("filename", self._descriptors.file), ("symbol", self._descriptors.file_of)):
            if key in question:
                if (files := look_up(question[key])) is None:
                    return _error(Status.NOT_FOUND, f"{question[key]!r} is not known here")
                return {"files": {"descriptors": files}}
        if "extension" in question or "extensions_of" in question:
            return _error(Status.NOT_FOUND, "there are no extensions")
        return _error(Status.INVALID_ARGUMENT, "unknown question")


def _error(code: Status, message: str) -> Fields:
    return {"error": {"code": int(code), "message": message}}


class _Conversation:
    """One reflection stream, with one response per request."""

    def __init__(self, reflection: Reflection, call: StreamCall) -> None:
        self._reflection = reflection
        self._call = call

    def on_message(self, message: bytes) -> None:
        try:
            self._call.send(self._reflection.answer(message))
        except ProtoError as error:
            raise GrpcError(Status.INVALID_ARGUMENT, f"invalid ServerReflectionRequest: {error}") from error

    def on_half_close(self) -> None:
        self._call.finish()

    def on_end(self, error: GrpcError | None) -> None:
        """Do nothing: there is no state to release."""

    def on_writable(self) -> None:
        """Do nothing: this stream does not use backpressure."""
