"""Tracing of the systems' own work on API objects. It is configured per process and is off by default.

Systems communicate through watches, which carry no trace context. Each span therefore names its object and that
object's controller, and the collector's ``k8s_lineage`` processor links the spans into traces. Objects are not
modified.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONMapping

ENDPOINT_VARIABLE: Final = "SEXTANT_TRACES_ENDPOINT"
OBJECT_UID: Final = "k8s.object.uid"
OWNER_UID: Final = "k8s.owner.uid"
GENERATION: Final = "k8s.object.generation"
"""The span attribute for an object's generation.

It is set only on the span of a write that changed the desired state; later spans for the object descend from it.
"""


@dataclass(frozen=True, slots=True)
class Span:
    """A finished span; times are Unix seconds."""

    service: str
    name: str
    start: float
    end: float
    attributes: dict[str, str]
    error: str = ""


_recorders: Final[list[Callable[[Span], None]]] = []


@contextmanager
def recording(recorder: Callable[[Span], None]) -> Iterator[None]:
    """Give every span of this process to ``recorder``, which must not block."""
    _recorders.append(recorder)
    try:
        yield
    finally:
        _recorders.remove(recorder)


@contextmanager
def span(clock: Clock, service: str, name: str, metadata: JSONMapping) -> Iterator[None]:
    """Record the block as a span for the object with this ``metadata``; an exception marks it as failed."""
    start, failure = clock.now(), ""
    try:
        yield
    except Exception as error:
        failure = str(error) or type(error).__name__
        raise
    finally:
        record(clock, start, service, name, metadata, error=failure)


def record(clock: Clock, start: float, service: str, name: str, metadata: JSONMapping, *, error: str = "") -> None:
    """Record a span from the Unix time ``start`` until now, for the API object with this ``metadata``.

    A non-empty ``error`` marks the span as failed.
    """
    for recorder in _recorders:
        recorder(Span(service, name, start, clock.now(), _identity(metadata), error))


def record_write(clock: Clock, start: float, new: JSONMapping, old: JSONMapping | None) -> None:
    """Record a span from ``start`` until now for an API server write, if it changed the object's generation.

    ``new`` is the object as written, and ``old`` its previous version, or None on creation.
    """
    metadata = new["metadata"]
    if not _recorders or metadata.get("generation") == (old["metadata"].get("generation") if old else None):
        return
    name = f"{'Update' if old else 'Create'} {new.get('kind')} {metadata['name']}"
    attributes = _identity(metadata) | {GENERATION: str(metadata.get("generation"))}
    for owner in metadata.get("ownerReferences") or ():
        if owner.get("controller"):
            attributes[OWNER_UID] = owner["uid"]
    for recorder in _recorders:
        recorder(Span("apiserver", name, start, clock.now(), attributes))


def _identity(metadata: JSONMapping) -> dict[str, str]:
    keys = {"k8s.namespace.name": "namespace", "k8s.object.name": "name", OBJECT_UID: "uid"}
    return {key: metadata[field] for key, field in keys.items() if metadata.get(field)}
