"""Quarantine of NACKed xDS resources: the client group is served their previous versions instead."""

from collections import deque
from collections.abc import Iterable
from typing import Final

from sextant.mesh.xds.resources import EMPTY, Collection, Resource, Snapshot

HISTORY: Final = 4
"""How many earlier snapshots of a type are searched for the last version before a NACKed one."""


class Quarantine:
    """Withholds a NACKed resource until its content changes, so that new clients start with a working configuration."""

    def __init__(self) -> None:
        self.served: Snapshot = {}
        self.reasons: dict[Resource, str] = {}
        self._wanted: Snapshot = {}
        self._substitutes: dict[Resource, Resource | None] = {}
        self._history: dict[str, deque[Collection]] = {}

    def want(self, snapshot: Snapshot) -> None:
        for type_url, collection in self.served.items():
            if snapshot.get(type_url) is not self._wanted.get(type_url):
                self._history.setdefault(type_url, deque(maxlen=HISTORY)).appendleft(collection)
        self._wanted = snapshot
        self._substitute()

    def refuse(self, resources: Iterable[Resource], reason: str) -> None:
        for bad in resources:
            earlier = (collection.resources.get(bad.name) for collection in self._history.get(bad.type_url, ()))
            self._substitutes.setdefault(
                bad, next((resource for resource in earlier if resource != bad and resource not in self.reasons), None)
            )
            self.reasons[bad] = reason
        self._substitute()

    def _substitute(self) -> None:
        served = dict(self._wanted)
        for bad, good in list(self._substitutes.items()):
            collection = served.get(bad.type_url, EMPTY)
            resources = dict(collection.resources)
            if resources.pop(bad.name, None) == bad:
                served[bad.type_url] = (
                    Collection(resources, collection.withheld | {bad.name})
                    if good is None
                    else Collection(resources | {bad.name: good}, collection.withheld)
                )
            else:
                del self._substitutes[bad], self.reasons[bad]
        self.served = served
