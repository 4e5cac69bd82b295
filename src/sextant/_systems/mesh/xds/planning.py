"""Computes xDS responses as the difference between a client's resources and its snapshot.

Clients in the same state get the same bytes: a response is encoded once for all of them, and their resulting state is
one shared mapping.
"""

import copy
import itertools
import weakref
from collections.abc import Mapping, Sequence
from functools import cached_property, lru_cache
from hashlib import blake2b
from typing import Final, NamedTuple

from sextant._shared.wire.grpc.framing import frame
from sextant._systems.mesh.xds.interning import shared_names, shared_versions
from sextant._systems.mesh.xds.messages import encode_response, frame_delta_response
from sextant._systems.mesh.xds.resources import CLUSTER, EXTENSION, LISTENER, Collection, Resource

ABSENT: Final = ""
"""The version recorded for a subscribed resource that does not exist."""
NOTHING: Final[Mapping[str, str]] = {}
RESPONSE_BYTES: Final = 1 << 20
"""Maximum size of a delta response; the rest follows in the next. gRPC clients accept 4 MiB."""
MEMORY: Final = 512
"""The most responses that are cached for one collection."""
CACHED_BYTES: Final = 64 << 10
"""The encoding of a delta response up to this size lives as long as its plan. Of larger ones, only recent ones do."""
NO_NAMES: Final[frozenset[str]] = frozenset()

type Versions = Mapping[str, str]


@lru_cache(maxsize=64)
def without(names: frozenset[str], others: frozenset[str]) -> frozenset[str]:
    """Subtract sets of names. It is computed once for all streams in the same state."""
    return shared_names(names - others) or NO_NAMES


@lru_cache(maxsize=64)
def with_served(names: frozenset[str], others: frozenset[str], served: Collection) -> frozenset[str]:
    """Add to ``names`` those of ``others`` that are served. It is computed once for all streams in the same state."""
    return shared_names(names | (served.resources.keys() & others))


class Interest(NamedTuple):
    """A client's subscription to one type: a wildcard, specific names, or both."""

    is_wildcard: bool
    names: frozenset[str]


class Plan:
    """One xDS response, and the client's resource versions after it."""

    def __init__(
        self, type_url: str, number: int, resources: Sequence[Resource], removed: Sequence[str], known: Versions
    ) -> None:
        self.type_url = type_url
        self.number = number
        self.resources = resources
        self.removed = removed
        self.known = known
        self.nonce = str(number)
        self.is_complete = False
        """Whether the client is known to be fully in sync after this response."""
        self._framed = b""

    def renumbered(self, number: int) -> Plan:
        """Return the same response with another nonce."""
        other = copy.copy(self)
        other.number, other.nonce, other._framed = number, str(number), b""  # noqa: SLF001 - of the same class
        return other

    @cached_property
    def names(self) -> frozenset[str]:
        return shared_names(frozenset(resource.name for resource in self.resources).union(self.removed))

    @cached_property
    def needs(self) -> Mapping[str, frozenset[str]]:
        """The resource names that the client will subscribe to next, by type."""
        needs = [need for resource in self.resources for need in resource.needs]
        types = {need.type_url for need in needs}
        return {
            type_url: shared_names(frozenset(need.name for need in needs if need.type_url == type_url))
            for type_url in types
        }

    @property
    def framed(self) -> bytes:
        """The encoded response, with gRPC message framing."""
        if not self._framed and self._size > CACHED_BYTES:
            return _recently_framed(self)
        self._framed = self._framed or _framed_delta(self)
        return self._framed

    @cached_property
    def _size(self) -> int:
        return sum(len(resource.body) for resource in self.resources)


def _framed_delta(plan: Plan) -> bytes:
    entries = [resource.delta_field for resource in plan.resources]
    return frame_delta_response(plan.type_url, plan.nonce, entries, plan.removed)


_recently_framed = lru_cache(maxsize=64)(_framed_delta)


class StatePlan(Plan):
    """A state-of-the-world response: all resources of one type that the client subscribes to."""

    @property
    def framed(self) -> bytes:
        self._framed = self._framed or frame(
            encode_response(self.type_url, state_version(self.resources), self.nonce, self.resources)
        )
        return self._framed


def state_version(resources: Sequence[Resource]) -> str:
    """Return a response's version, computed from the content so that all servers agree on it."""
    text = "\n".join(sorted(f"{resource.name} {resource.version}" for resource in resources))
    return blake2b(text.encode(), digest_size=8).hexdigest()


type _Plans = dict[object, tuple[Plan | None, Versions]]
"""Cached responses. A key contains the ``id`` of a client's versions, which the value keeps from being reused."""


class Planner:
    """Computes the responses for all streams of a server, and caches them while their collection exists."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._plans: dict[int, tuple[_Plans, weakref.ref[Collection]]] = {}
        self._unions: dict[object, tuple[Collection, Collection, Sequence[Resource]]] = {}

    def delta(
        self,
        type_url: str,
        interest: Interest,
        known: Versions,
        wanted: Collection,
        again: frozenset[str],
        *,
        may_remove: bool,
    ) -> Plan | None:
        """Plan the delta xDS response from the client's ``known`` versions to ``wanted``; None if they are equal.

        ``interest`` is the client's subscription. The resources named in ``again`` are resent even if unchanged.
        Removals are included only with ``may_remove``.
        """
        if known is wanted.versions and not again and not interest.names:  # interned, so equal versions are identical
            return None
        plans, key = self._plans_for(wanted), (type_url, interest, id(known), again, may_remove)
        if (found := plans.get(key)) is None:
            found = plans[key] = self._delta(type_url, interest, known, wanted, again, may_remove), known
        return found[0]

    def state(
        self, type_url: str, interest: Interest, known: Versions, wanted: Collection, again: frozenset[str]
    ) -> Plan | None:
        """Plan the state-of-the-world xDS response from the client's ``known`` versions to ``wanted``.

        ``interest`` is the client's subscription, and the resources named in ``again`` are resent even if unchanged.
        Returns None if the client is up to date or could use none of the response.
        """
        plans, key = self._plans_for(wanted), (type_url, interest, id(known), again)
        if (found := plans.get(key)) is None:
            found = plans[key] = self._state(type_url, interest, known, wanted, again), known
        return found[0]

    def with_old(self, wanted: Collection, held: Sequence[Resource]) -> Collection:
        """Return the xDS resources ``wanted`` plus those that the client still has (``held``) but ``wanted`` lacks.

        This postpones their removal to a later response.
        """
        if all(resource.name in wanted.resources for resource in held):
            return wanted
        key = (id(wanted), id(held))
        if key not in self._unions:
            if len(self._unions) >= MEMORY:
                self._unions.clear()
            union = Collection({resource.name: resource for resource in held} | dict(wanted.resources))
            self._unions[key] = (union, wanted, held)
        return self._unions[key][0]

    def again(self, plan: Plan) -> Plan:
        """Return the same response with a new nonce, as a nonce must not repeat on a stream."""
        return plan.renumbered(next(self._numbers))

    def exactly(self, type_url: str, resources: Sequence[Resource], known: Versions, *, is_delta: bool) -> Plan:
        """Return a response with exactly these resources, possibly none, that leaves the known versions unchanged."""
        return (Plan if is_delta else StatePlan)(type_url, next(self._numbers), resources, (), known)

    def heartbeat(self, type_url: str, resources: Sequence[Resource]) -> bytes:
        return frame_delta_response(type_url, str(next(self._numbers)), [resource.entry() for resource in resources])

    def _plans_for(self, wanted: Collection) -> _Plans:
        """Return the cached responses that lead to the collection ``wanted``."""
        identity = id(wanted)
        found = self._plans.get(identity)
        if found is None or len(found[0]) >= MEMORY:
            found = self._plans[identity] = {}, weakref.ref(wanted, lambda _: self._plans.pop(identity, None))
        return found[0]

    def _delta(
        self,
        type_url: str,
        interest: Interest,
        known: Versions,
        wanted: Collection,
        again: frozenset[str],
        may_remove: bool,
    ) -> Plan | None:
        names = wanted.resources.keys() if interest.is_wildcard else interest.names & wanted.resources.keys()
        changed = [name for name in names if known.get(name) != wanted.versions[name] or name in again]
        sent: list[Resource] = []
        after, size = dict(known), 0
        for name in sorted(changed):
            resource = wanted.resources[name]
            size += len(resource.body)
            if sent and size > RESPONSE_BYTES:
                break
            sent.append(resource)
            after[name] = resource.version
        missing = (known.keys() | interest.names | again) - wanted.resources.keys()
        missing -= {name for name in wanted.withheld if known.get(name, ABSENT) != ABSENT}
        gone = sorted(name for name in missing if known.get(name) != ABSENT or name in again)
        # nothing can refer to what the client never had
        removed = gone if may_remove else [name for name in gone if name not in known and type_url != EXTENSION]
        for name in removed:
            after[name] = ABSENT
            if name not in interest.names:
                del after[name]
        if not sent and not removed:
            return None
        plan = Plan(type_url, next(self._numbers), sent, removed, shared_versions(after))
        plan.is_complete = len(sent) == len(changed) and removed == gone
        return plan

    def _state(
        self, type_url: str, interest: Interest, known: Versions, wanted: Collection, again: frozenset[str]
    ) -> Plan | None:
        names = wanted.resources.keys() if interest.is_wildcard else interest.names & wanted.resources.keys()
        after = {name: wanted.versions[name] for name in names}
        # of clusters and listeners absence says "deleted", of the others nothing
        has_lost = type_url in (CLUSTER, LISTENER) and bool(known.keys() - after.keys())
        if not has_lost and after.items() <= known.items() and again.isdisjoint(after):
            return None
        sent = [wanted.resources[name] for name in sorted(names)]
        return StatePlan(type_url, next(self._numbers), sent, (), shared_versions(after))
