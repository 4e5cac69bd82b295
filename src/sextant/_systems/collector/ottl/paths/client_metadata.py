"""OTTL paths to client information, such as ``otelcol.client.metadata["X-Tenant"][0]``."""

from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Final, Protocol

from sextant._systems.collector.ottl.context import Context, Expression
from sextant._systems.collector.ottl.paths.fields import Entry
from sextant._systems.collector.ottl.values import Value


class Sender(Protocol):
    """The client's address, request metadata (with lowercase names) and authentication data."""

    @property
    def address(self) -> str: ...

    @property
    def metadata(self) -> Mapping[str, tuple[str, ...]]: ...

    @property
    def auth(self) -> Mapping[str, Any]: ...


SENDER: Final[ContextVar[Sender | None]] = ContextVar("sender", default=None)
"""The current payload's client. Set it before running statements."""


def _metadata() -> dict[str, Value]:
    sender = SENDER.get()
    return {} if sender is None else {name: list(values) for name, values in sender.metadata.items()}


def _auth() -> dict[str, Value]:
    sender = SENDER.get()
    return {} if sender is None else dict(sender.auth)


def _address() -> str:
    sender = SENDER.get()
    return "" if sender is None else sender.address


def _mapped(read: Any, *, is_lower: bool) -> Entry:
    def by_keys(keys: Sequence[Expression]) -> Expression:
        def get(context: Context) -> Value:
            value: Any = read()
            for key in keys:
                name = key.get(context)
                if isinstance(value, dict) and isinstance(name, str):
                    value = value.get(name.lower() if is_lower else name)
                elif isinstance(value, list) and isinstance(name, int) and 0 <= name < len(value):
                    value = value[name]
                else:
                    return None
            return value

        return Expression(get)

    return Entry(Expression(lambda _: read()), by_keys)


_METADATA: Final = _mapped(_metadata, is_lower=True)
SENDER_PATHS: Final = Entry(
    fields={
        "client": Entry(
            fields={
                "addr": Entry(Expression(lambda _: _address())),
                "metadata": _METADATA,
                "auth": Entry(fields={"attributes": _mapped(_auth, is_lower=False)}),
            }
        ),
        "grpc": Entry(fields={"metadata": _METADATA}),
    }
)
