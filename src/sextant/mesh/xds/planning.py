"""Computes xDS responses as the difference between a client's resources and its snapshot.

Clients in the same state get the same bytes: a response is encoded once for all of them, and their resulting state is
one shared mapping.
"""

import itertools
from collections.abc import Mapping, Sequence
from functools import cached_property, lru_cache
from hashlib import blake2b
from typing import Final, NamedTuple

from sextant.mesh.xds.messages import encode_delta_response, encode_response
from sextant.mesh.xds.resources import CLUSTER, EXTENSION, LISTENER, Collection, Resource
from sextant.wire.grpc.framing import frame

ABSENT: Final = ""
"""The version recorded for a subscribed resource that does not exist."""
NOTHING: Final[Mapping[str, str]] = {}
RESPONSE_BYTES: Final = 1 << 20
"""Maximum size of a delta response; the rest follows in the next. gRPC clients accept 4 MiB."""
MEMORY: Final = 512
NO_NAMES: Final[frozenset[str]] = frozenset()

Versions = Mapping[str, str]


@lru_cache(maxsize=256)
def shared_names(names: frozenset[str]) -> frozenset[str]:
    """Intern a set of names, so that streams with equal subscriptions share it."""
    return names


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

    @cached_property
    def names(self) -> frozenset[str]:
        return frozenset(resource.name for resource in self.resources).union(self.removed)

    @cached_property
    def needs(self) -> Mapping[str, frozenset[str]]:
        """The resource names that the client will subscribe to next, by type."""
        needs = [need for resource in self.resources for need in resource.needs]
        types = {need.type_url for need in needs}
        return {type_url: frozenset(need.name for need in needs if need.type_url == type_url) for type_url in types}

    @cached_property
    def framed(self) -> bytes:
        """The encoded response, with gRPC message framing."""
        return frame(
            encode_delta_response(
                self.type_url, self.nonce, (resource.delta_field for resource in self.resources), self.removed
            )
        )


class StatePlan(Plan):
    """A state-of-the-world response: all resources of one type that the client subscribes to."""

    @cached_property
    def framed(self) -> bytes:
        return frame(encode_response(self.type_url, self._version, self.nonce, self.resources))

    @property
    def _version(self) -> str:
        """Return a version computed from the content, so that all servers agree on it."""
        text = "\n".join(sorted(f"{resource.name} {resource.version}" for resource in self.resources))
        return blake2b(text.encode(), digest_size=8).hexdigest()


class Planner:
    """Computes the responses for all streams of a server, and caches recent ones."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._plans: dict[object, tuple[Plan | None, Versions, Collection]] = {}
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
        key = (type_url, interest, id(known), id(wanted), again, may_remove)
        if key not in self._plans:
            self._remember(key, self._delta(type_url, interest, known, wanted, again, may_remove), known, wanted)
        return self._plans[key][0]

    def state(
        self, type_url: str, interest: Interest, known: Versions, wanted: Collection, again: frozenset[str]
    ) -> Plan | None:
        """Plan the state-of-the-world xDS response from the client's ``known`` versions to ``wanted``.

        ``interest`` is the client's subscription, and the resources named in ``again`` are resent even if unchanged.
        Returns None if the client is up to date or could use none of the response.
        """
        key = (type_url, interest, id(known), id(wanted), again)
        if key not in self._plans:
            self._remember(key, self._state(type_url, interest, known, wanted, again), known, wanted)
        return self._plans[key][0]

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
        return type(plan)(plan.type_url, next(self._numbers), plan.resources, plan.removed, plan.known)

    def exactly(self, type_url: str, resources: Sequence[Resource], known: Versions, *, is_delta: bool) -> Plan:
        """Return a response with exactly these resources, possibly none, that leaves the known versions unchanged."""
        return (Plan if is_delta else StatePlan)(type_url, next(self._numbers), resources, (), known)

    def heartbeat(self, type_url: str, resources: Sequence[Resource]) -> bytes:
        return frame(
            encode_delta_response(type_url, str(next(self._numbers)), (resource.entry() for resource in resources))
        )

    def _remember(self, key: object, plan: Plan | None, known: Versions, wanted: Collection) -> None:
        """Cache a planned xDS response under ``key``.

        The key contains the ``id`` of ``known`` and ``wanted``, so both are kept alive to prevent the reuse of those
        IDs.
        """
        if len(self._plans) >= MEMORY:
            self._plans.clear()
        self._plans[key] = (plan, known, wanted)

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
        plan = Plan(type_url, next(self._numbers), sent, removed, _shared(after, wanted))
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
        return StatePlan(type_url, next(self._numbers), sent, (), _shared(after, wanted))


def _shared(after: dict[str, str], wanted: Collection) -> Versions:
    return wanted.versions if after == wanted.versions else after
