"""The declarations of an extension: an API group, its kinds and their handler functions."""

from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject


class Object(msgspec.Struct, kw_only=True, rename="camel"):
    """Base class of an extension's kinds. The schema is derived from fields, docstrings and ``msgspec.Meta``."""

    metadata: JSONObject = {}

    @property
    def name(self) -> str:
        return str(self.metadata["name"])

    @property
    def namespace(self) -> str:
        return str(self.metadata.get("namespace", ""))


@dataclass(frozen=True, slots=True)
class Call:
    """A request to a subresource, authenticated and authorized."""

    user: str
    groups: tuple[str, ...]
    method: str
    query: Mapping[str, str]
    body: bytes


type Listing = Iterable[Any] | AsyncIterable[Any]
type Lister = Callable[[], Listing | Awaitable[Listing]]


@dataclass(slots=True)
class Source[Kind: Object]:
    """The handler functions of one resource of an extension API group.

    They may be coroutine functions; plain functions run in a thread.
    """

    kind: type[Kind]
    lister: Lister
    plural: str
    namespaced: bool
    short: tuple[str, ...]
    columns: Mapping[str, str]
    poll_seconds: float | None
    saver: Callable[[Kind], Any] | None = None
    deleter: Callable[[Kind], Any] | None = None
    subresources: dict[str, dict[str, Callable[[Kind, Call], Any]]] = field(default_factory=dict)

    def save[Function: Callable[..., Any]](self, function: Function) -> Function:
        """Register the handler of create, update, patch and apply. It receives the validated object."""
        self.saver = function
        return function

    def delete[Function: Callable[..., Any]](self, function: Function) -> Function:
        """Register the handler of delete. It receives the object."""
        self.deleter = function
        return function

    def subresource[Function: Callable[..., Any]](
        self, name: str, method: str = "GET"
    ) -> Callable[[Function], Function]:
        """Decorator that registers ``function(obj, call)`` for the subresource ``name`` and the HTTP ``method``.

        The function receives the object and the Call, and returns text, bytes, or anything that encodes as JSON.
        """

        def register(function: Function) -> Function:
            self.subresources.setdefault(name, {})[method.upper()] = function
            return function

        return register

    @property
    def verbs(self) -> tuple[str, ...]:
        return (
            *("get", "list"),
            *(("watch",) if self.poll_seconds else ()),
            *(("create", "update", "patch") if self.saver else ()),
            *(("delete", "deletecollection") if self.deleter else ()),
        )


@dataclass(slots=True)
class ApiGroup:
    """One version of an extension API group, on which resources are declared."""

    name: str
    version: str = "v1"
    sources: list[Source[Any]] = field(default_factory=list)

    def resource[Kind: Object](
        self,
        kind: type[Kind],
        *,
        plural: str = "",
        namespaced: bool = True,
        short: Sequence[str] = (),
        columns: Mapping[str, str] | None = None,
        poll_seconds: float | None = 1.0,
    ) -> Callable[[Lister], Source[Kind]]:
        """Declare a resource. The decorated function returns or yields its objects, as ``kind`` instances or dicts.

        The function is called for each request, and every ``poll_seconds`` while a watch is open; None disables watch.
        ``plural`` defaults to the kind's name in lower case plus "s", and ``short`` are the short names. ``columns``
        maps ``kubectl get`` headings to JSON paths.
        """

        def register(lister: Lister) -> Source[Kind]:
            name = plural or f"{kind.__name__.lower()}s"
            if any(source.plural == name for source in self.sources):
                raise ValueError(f"{self.name}/{self.version} has a resource {name!r} already")
            source = Source(kind, lister, name, namespaced, tuple(short), columns or {}, poll_seconds)
            self.sources.append(source)
            return source

        return register
