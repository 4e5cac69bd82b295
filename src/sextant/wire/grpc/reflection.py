"""gRPC server reflection, v1 and v1alpha, for tools like grpcurl.

The descriptors are encoded FileDescriptorProtos; only the names in them are read.
"""

from collections.abc import Iterable, Iterator

from sextant.wire.grpc.calls import StreamCall
from sextant.wire.grpc.framing import GrpcError, Status
from sextant.wire.grpc.protofields import BrokenMessageError, field, fields
from sextant.wire.grpc.server import Services

_PATHS = tuple(f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo" for version in ("v1", "v1alpha"))
# ServerReflectionRequest
_BY_FILENAME, _BY_SYMBOL, _BY_EXTENSION, _EXTENSIONS_OF, _LIST = 3, 4, 5, 6, 7
# ServerReflectionResponse
_HOST, _REQUEST, _FILES, _SERVICES, _ERROR = 1, 2, 4, 6, 7
# FileDescriptorProto
_NAME, _PACKAGE, _DEPENDENCY, _MESSAGE, _ENUM, _SERVICE = 1, 2, 3, 4, 5, 6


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
        parts = [(number, value) for number, value in fields(data) if isinstance(value, bytes)]
        text = {number: value.decode() for number, value in parts if number in {_NAME, _PACKAGE}}
        name = text.get(_NAME, "")
        package = text.get(_PACKAGE, "")
        self._files[name] = data
        self._dependencies[name] = [value.decode() for number, value in parts if number == _DEPENDENCY]
        for number, value in parts:
            if number in {_MESSAGE, _ENUM, _SERVICE}:
                for symbol in _symbols(value, package, is_message=number == _MESSAGE):
                    self._symbols[symbol] = name


def _symbols(descriptor: bytes, scope: str, *, is_message: bool) -> Iterator[str]:
    """Yield the full names that the encoded ``descriptor`` of a message, enum or service declares.

    ``scope`` is the enclosing package or message. With ``is_message``, nested types are included.
    """
    parts = [(number, value) for number, value in fields(descriptor) if isinstance(value, bytes)]
    name = next((value.decode() for number, value in parts if number == 1), "")
    full = f"{scope}.{name}" if scope else name
    yield full
    if is_message:
        for number, value in parts:
            if number in {3, 4}:  # nested messages, nested enums
                yield from _symbols(value, full, is_message=number == 3)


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
        found = dict(fields(request))
        answer = b"".join([field(_HOST, found.get(_HOST, b"")), field(_REQUEST, request)])
        if _LIST in found:
            listed = b"".join(field(1, field(1, name)) for name in self._services.services)
            return answer + field(_SERVICES, listed)
        for number, look_up in ((_BY_FILENAME, self._descriptors.file), (_BY_SYMBOL, self._descriptors.file_of)):
            name = found.get(number)
            if isinstance(name, bytes):
                files = look_up(name.decode())
                if files is None:
                    return answer + _error(Status.NOT_FOUND, f"{name.decode()!r} is not known here")
                return answer + field(_FILES, b"".join(field(1, data) for data in files))
        if _BY_EXTENSION in found or _EXTENSIONS_OF in found:
            return answer + _error(Status.NOT_FOUND, "there are no extensions")
        return answer + _error(Status.INVALID_ARGUMENT, "unknown question")


def _error(code: Status, message: str) -> bytes:
    return field(_ERROR, field(1, int(code)) + field(2, message))


class _Conversation:
    """One reflection stream, with one response per request."""

    def __init__(self, reflection: Reflection, call: StreamCall) -> None:
        self._reflection = reflection
        self._call = call

    def on_message(self, message: bytes) -> None:
        try:
            self._call.send(self._reflection.answer(message))
        except (BrokenMessageError, UnicodeDecodeError) as error:
            raise GrpcError(Status.INVALID_ARGUMENT, f"invalid ServerReflectionRequest: {error}") from error

    def on_half_close(self) -> None:
        self._call.finish()

    def on_end(self, error: GrpcError | None) -> None:
        """Do nothing: there is no state to release."""

    def on_writable(self) -> None:
        """Do nothing: this stream does not use backpressure."""
