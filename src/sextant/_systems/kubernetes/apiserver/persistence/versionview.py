"""Conversion between the stored bytes of objects and one served API version."""

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.persistence.bulk import batches, map_in_slices
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject, api_version_of, decode, encode

# Fills defaults in an object read from the store, in place; returns whether anything changed.
type ReadDefaults = Callable[[JSONObject], bool]
_BATCH_BYTES = 128 * 1024  # of objects in one call of a converter


class Converter(Protocol):
    """Converts between a kind's storage version and one served version.

    ``is_trivial`` means that only ``apiVersion`` differs.
    """

    @property
    def is_trivial(self) -> bool: ...

    async def to_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]: ...

    async def from_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]: ...


class VersionView:
    """Converts objects between their stored bytes and one served API version.

    If ``converter`` is None, only ``apiVersion`` differs. An object that is read passes ``stored_defaults`` in the
    version in which it was stored, is converted, and then passes ``read_defaults``.
    """

    def __init__(
        self,
        api_version: str,
        *,
        converter: Converter | None = None,
        read_defaults: ReadDefaults | None = None,
        stored_defaults: Callable[[JSONObject], None] | None = None,
        clock: Clock | None = None,
    ) -> None:
        self._clock = clock
        self.api_version = api_version
        self._converter = None if converter is None or converter.is_trivial else converter
        self._read_defaults = read_defaults
        self._stored_defaults = stored_defaults

    @property
    def is_plain(self) -> bool:
        """Whether stored bytes can be served after setting only apiVersion and resourceVersion."""
        return self._converter is None and self._read_defaults is None

    @property
    def is_converted(self) -> bool:
        return self._converter is not None

    async def prepare(self, items: Iterable[StoredObject]) -> None:
        """Convert ``items`` in advance, so that ``StoredObject.json`` can return this version."""
        if self.is_plain:
            return
        time_slice = TimeSlice(self._clock)
        # Lazily, so that concurrent lists share the work.
        missing = (item for item in items if self.api_version not in item.views)
        for number, batch in enumerate(batches(missing, _BATCH_BYTES)):
            if number:
                await time_slice.next()
            documents = await self._converted(await map_in_slices(self._as_stored, batch, self._clock))
            values = await map_in_slices(self._as_served, documents, self._clock)
            for item, value in zip(batch, values, strict=True):
                item.views.setdefault(self.api_version, value)  # a list under way may have measured the first

    async def load(self, stored: StoredObject) -> JSONObject:
        """Return a new copy of the object in this version."""
        document: JSONObject
        if self.is_plain:
            document = decode(stored.value, stored.revision)
            document["apiVersion"] = self.api_version
        else:
            await self.prepare((stored,))
            document = orjson.loads(stored.json(self.api_version))
        return document

    async def dump(self, obj: JSONObject, storage_version: str) -> bytes:
        """Encode an object of this version for storage."""
        if self._converter is not None and storage_version != self.api_version:
            (obj,) = await self._converter.to_storage([obj])
        value = encode(obj)
        if api_version_of(value) != storage_version:
            value = encode({**obj, "apiVersion": storage_version})
        return value

    def as_read(self, obj: JSONObject, storage_version: str) -> JSONObject:
        """Give an object that was just written the defaults that a read would show, in place. Calls no converter."""
        if self._stored_defaults is None or self._read_defaults is None:
            return obj
        if storage_version == self.api_version:
            self._stored_defaults(obj)
        elif self._converter is None:
            obj["apiVersion"] = storage_version
            self._stored_defaults(obj)
            obj["apiVersion"] = self.api_version
            self._read_defaults(obj)
        return obj

    def _as_stored(self, item: StoredObject) -> JSONObject:
        document: JSONObject = orjson.loads(item.value)
        if self._stored_defaults is not None:
            self._stored_defaults(document)
        return document

    async def _converted(self, documents: list[JSONObject]) -> list[JSONObject]:
        if self._converter is None:
            return documents
        foreign = [item for item in documents if item["apiVersion"] != self.api_version]
        converted = iter(await self._converter.from_storage(foreign) if foreign else [])
        return [item if item["apiVersion"] == self.api_version else next(converted) for item in documents]

    def _as_served(self, document: JSONObject) -> bytes:
        if self._read_defaults is not None:
            document["apiVersion"] = self.api_version
            self._read_defaults(document)
        return encode(document)
