"""Quarantine of NACKed xDS resources: the client that rejected them keeps their previous versions."""

import re
from collections import deque
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from sextant._systems.mesh.xds.resources import CLUSTER, EMPTY, Collection, Resource, Snapshot, snapshot_of

HISTORY: Final = 4
"""How many earlier snapshots of a type are searched for the last version before a NACKed one."""


def names_in(reason: str) -> set[str]:
    """Return the words of a NACK's error message, among which are the names of the resources that it concerns."""
    return {word.rstrip(":") for word in re.split(r"[\s,'\"]+", reason)}


class Quarantine:
    """Withholds the resources that one client NACKed until their content changes.

    Other changes then reach that client even in a state-of-the-world response, which it accepts or rejects as a whole.
    ``accepted`` are the resources that the client is known to have.
    """

    def __init__(self, accepted: Iterable[Resource] = ()) -> None:
        self.served: Snapshot = {}
        self.reasons: dict[Resource, str] = {}
        self._wanted: Snapshot = {}
        self._substitutes: dict[Resource, Resource | None] = {}
        self._history = {
            type_url: deque([collection], maxlen=HISTORY) for type_url, collection in snapshot_of(accepted).items()
        }

    def release(self, snapshot: Snapshot) -> list[Resource]:
        """Release and return the resources whose error names a cluster that the next ``snapshot`` adds."""
        before, after = (one.get(CLUSTER, EMPTY) for one in (self._wanted, snapshot))
        added = after.resources.keys() - before.resources.keys() if after is not before else ()
        released = [bad for bad, reason in self.reasons.items() if added and not names_in(reason).isdisjoint(added)]
        for bad in released:
            del self._substitutes[bad], self.reasons[bad]
        return released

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
            if collection.resources.get(bad.name) == bad:
                served[bad.type_url] = _substituted(collection, bad, good)
            else:
                del self._substitutes[bad], self.reasons[bad]
        self.served = served


@lru_cache(maxsize=256)
def _substituted(collection: Collection, bad: Resource, good: Resource | None) -> Collection:
    """Return a collection with ``good``, or nothing, in place of ``bad``. Clients that reject the same share it."""
    resources = {name: resource for name, resource in collection.resources.items() if name != bad.name}
    if good is None:
        return Collection(resources, collection.withheld | {bad.name})
    return Collection(resources | {bad.name: good}, collection.withheld)
