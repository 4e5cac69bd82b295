"""Subscriptions to a kind's changes, for the parts of the API server itself."""

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.cache.cacher import WatchCacheEvent
from sextant._systems.kubernetes.apiserver.cache.collection import ResourceStorage
from sextant._systems.kubernetes.apiserver.objects.contract import (
    Observer,
    WatchEvent,
)
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject, named_spec
from sextant._systems.kubernetes.apiserver.persistence.versionview import VersionView


class Observation:
    """An in-process subscription to a resource store. It delivers the existing objects first, then every change."""

    def __init__(self, kind: ResourceStorage, view: VersionView, callback: Observer, *, with_old: bool) -> None:
        self._with_old = with_old
        self._cache = kind.cache
        self._api_version = view.api_version
        self._callback = callback
        for item in self._cache.snapshot():
            callback(WatchEvent("ADDED", self._document(item)))
        self._cache.attach(self)

    def cancel(self) -> None:
        self._cache.detach(self)

    def on_change(self, change: WatchCacheEvent) -> None:
        old = self._document(change.old) if self._with_old and change.old is not None else None
        self._callback(WatchEvent(change.type, self._document(change.new), old))

    def on_reset(self) -> None:
        """Do nothing: the cache emits the differences after it has relisted."""

    def _document(self, stored: StoredObject) -> JSONObject:
        document: JSONObject = orjson.loads(stored.json(self._api_version))
        return document


class SpecObservation(Observation):
    """A subscription to names and specs alone."""

    def on_change(self, change: WatchCacheEvent) -> None:
        new = named_spec(change.new.value)
        if change.type != "MODIFIED" or change.old is None or new != named_spec(change.old.value):
            self._callback(WatchEvent(change.type, new.document()))

    def _document(self, stored: StoredObject) -> JSONObject:
        return named_spec(stored.value).document()
