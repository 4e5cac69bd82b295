"""The state machine of one xDS stream: it takes requests and snapshots, and returns responses.

At most one response per type is unacknowledged, and later changes are merged meanwhile. A NACK is narrowed down to the
offending resources, which are not sent again. New clusters get their endpoints before listeners and routes refer to
them, and clusters are removed only after those routes. A reconnecting client gets only what changed.
"""

from collections.abc import Callable, Sequence
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._systems.mesh.xds.interning import shared_names, shared_versions
from sextant._systems.mesh.xds.messages import Request
from sextant._systems.mesh.xds.planning import (
    NO_NAMES,
    NOTHING,
    Interest,
    Plan,
    Planner,
    Versions,
    with_served,
    without,
)
from sextant._systems.mesh.xds.quarantine import names_in
from sextant._systems.mesh.xds.resources import (
    CLUSTER,
    EMPTY,
    ENDPOINTS,
    EXTENSION,
    LISTENER,
    ROUTES,
    SECRET,
    Collection,
    Resource,
    Snapshot,
)

FIRST: Final = (CLUSTER, ENDPOINTS)
LAST: Final = (LISTENER, ROUTES)
ORDER: Final = {type_url: place for place, type_url in enumerate((*FIRST, SECRET, *LAST))}
WARMING_SECONDS: Final = 5.0
"""How long listeners and routes wait for the endpoints of new clusters."""
EVERYTHING: Final = "*"
MAX_TYPES: Final = 32
MAX_NAMES: Final = 200_000

type Refused = Callable[[str, Sequence[Resource], str], None]
"""A NACK callback. It gets the type, the offending resources (none if unknown) and the client's error message."""


class SubscriptionError(SextantError):
    """A client subscribes to more resource types or names than any proxy needs."""


class Subscription:
    """A stream's subscription to one resource type."""

    __slots__ = ("accepted", "again", "held", "interest", "is_legacy", "known", "last", "suspects", "synced", "waiting")

    def __init__(self, interest: Interest, known: Versions, *, is_legacy: bool) -> None:
        self.interest = interest
        self.is_legacy = is_legacy
        """Whether an empty name list is a wildcard. That holds only until the client names anything, even ``*``."""
        self.known = known
        self.again = NO_NAMES
        """Names to resend although unchanged, because the client dropped them or is warming them again."""
        self.waiting: Plan | None = None
        """The response that is awaiting an ACK or NACK."""
        self.last = 0
        """The sequence number of the latest response, or 0 if none was sent."""
        self.held: Sequence[Resource] = ()
        """On a state-of-the-world stream, all resources that the client has."""
        self.accepted: Sequence[Resource] = ()
        """On a state-of-the-world stream, the resources of the last response that the client ACKed."""
        self.suspects: tuple[Sequence[Resource], ...] = ()
        """Subsets of a NACKed response, to be retried one at a time."""
        self.synced: Collection | None = None
        """The version of this type's resource set that the client is fully in sync with, if any."""


class Exchange:
    """The server side of an xDS stream. ``now`` may come from any monotonic clock.

    With ``has_legacy_wildcard``, an initial cluster or listener request without names is a wildcard, as for Envoy but
    not for gRPC.
    """

    __slots__ = (
        "_has_legacy_wildcard",
        "_planner",
        "_refused",
        "_snapshot",
        "_warming",
        "due",
        "is_delta",
        "subscriptions",
    )

    def __init__(self, planner: Planner, refused: Refused, *, is_delta: bool, has_legacy_wildcard: bool = True) -> None:
        self._planner = planner
        self._refused = refused
        self._has_legacy_wildcard = has_legacy_wildcard
        self._snapshot: Snapshot = {}
        self._warming = NO_NAMES
        self.is_delta = is_delta
        self.subscriptions: dict[str, Subscription] = {}
        self.due: float | None = None
        """The time at which ``changed`` must be called even if nothing has changed."""

    @property
    def is_settled(self) -> bool:
        """Whether no response is in flight or being held back."""
        return self.due is None and all(subscription.waiting is None for subscription in self.subscriptions.values())

    def changed(self, snapshot: Snapshot, now: float) -> list[bytes]:
        """Switch to a new snapshot, and return the responses that can be sent."""
        self._snapshot = snapshot
        return self._respond(now)

    def received(self, request: Request, now: float) -> list[bytes]:
        """Process a discovery request and return the responses that can be sent.

        Raises:
            SubscriptionError: the client subscribes to too many types or names.

        """
        subscription = self.subscriptions.get(request.type_url)
        if subscription is None:
            subscription = self._first(request)
        elif self.is_delta:
            self._answered(subscription, request)
            self._renew(subscription, request)
        elif request.nonce in ("", str(subscription.last)):
            self._answered(subscription, request)
            self._replace(subscription, request)
        if (
            len(self.subscriptions) > MAX_TYPES
            or max(len(subscription.interest.names), len(subscription.again)) > MAX_NAMES
        ):
            raise SubscriptionError(f"a stream may subscribe to {MAX_TYPES} types and {MAX_NAMES} names of each")
        return self._respond(now)

    def resend(self, resource: Resource) -> None:
        """Include a resource in its type's next response, even if the client was sent this version before."""
        if (found := self.subscriptions.get(resource.type_url)) is not None:
            found.again, found.synced = found.again | {resource.name}, None

    def heartbeats(self) -> list[bytes]:
        """Return heartbeat responses that renew the TTL of the client's resources."""
        responses = []
        for type_url, subscription in self.subscriptions.items():
            expiring = self._snapshot.get(type_url, EMPTY).expiring
            alive = [resource for resource in expiring if subscription.known.get(resource.name) == resource.version]
            if alive and self.is_delta and subscription.waiting is None:
                responses.append(self._planner.heartbeat(type_url, alive))
        return responses

    def _first(self, request: Request) -> Subscription:
        """Create the subscription for a type's first request, ignoring any nonce from an earlier stream."""
        names = frozenset(request.subscribe)
        is_legacy = (
            self._has_legacy_wildcard and not (names or request.unsubscribe) and request.type_url in (CLUSTER, LISTENER)
        )
        interest = _interest(names, is_legacy=is_legacy)
        known = shared_versions(request.versions) if request.versions else NOTHING
        subscription = Subscription(interest, known, is_legacy=is_legacy)
        if request.type_url == ENDPOINTS and request.versions:
            subscription.again = shared_names(self._warming & names) or NO_NAMES
        pairs = [*self.subscriptions.items(), (request.type_url, subscription)]
        self.subscriptions = dict(sorted(pairs, key=lambda pair: ORDER.get(pair[0], len(ORDER))))
        return subscription

    def _answered(self, subscription: Subscription, request: Request) -> None:
        plan = subscription.waiting
        if plan is None or request.nonce != plan.nonce:
            return
        subscription.waiting = None
        if self._warming and plan.type_url == ENDPOINTS:
            self._warming = without(self._warming, plan.names)
        if request.error is not None:
            self._narrow_down(subscription, plan, request.error)
        elif not self.is_delta:
            subscription.accepted = plan.resources

    def _narrow_down(self, subscription: Subscription, plan: Plan, reason: str) -> None:
        """Find which resources of the NACKed response ``plan`` are at fault, by resending subsets of it.

        The resources that the error message ``reason`` names are retried alone, since a name such as ``80`` may occur
        in it by chance; otherwise the response is bisected. The valid resources and removals are resent, as the client
        may have dropped them too. A state-of-the-world response cannot be split, so the named resources that have
        changed are blamed.
        """
        sent = plan.resources
        words = names_in(reason)
        named = sent if len(sent) == 1 else [resource for resource in sent if resource.name in words]
        if len(sent) > 1 and not self.is_delta:
            accepted = set(subscription.accepted)
            named = [resource for resource in named if resource not in accepted]
        if sent and plan.removed:
            subscription.again |= frozenset(plan.removed)
        if len(sent) <= 1 or not self.is_delta:
            self._warming -= {need.name for resource in named for need in resource.needs}
            self._refused(plan.type_url, named, reason)
        elif named:
            subscription.suspects += (
                [resource for resource in sent if resource.name not in words],
                *([resource] for resource in named),
            )
        else:
            subscription.suspects += (sent[: len(sent) // 2], sent[len(sent) // 2 :])
        subscription.synced = None

    def _renew(self, subscription: Subscription, request: Request) -> None:
        """Apply the subscription changes of a delta request, even if it is also an ACK or NACK."""
        if not request.subscribe and not request.unsubscribe:
            return
        is_wildcard, names = subscription.interest
        added, gone = frozenset(request.subscribe), frozenset(request.unsubscribe)
        is_wildcard = (is_wildcard or EVERYTHING in added) and EVERYTHING not in gone
        names = shared_names((names | added - {EVERYTHING}) - gone)
        subscription.interest, subscription.synced = Interest(is_wildcard, names), None
        # the client has dropped what it asks for again, and what it no longer names but gets with everything else
        subscription.again |= added & subscription.known.keys()
        if is_wildcard:
            subscription.again |= gone - {EVERYTHING}
        elif gone:
            self._forget_others(subscription)

    def _replace(self, subscription: Subscription, request: Request) -> None:
        """Replace the subscribed names by those of a state-of-the-world request, which always lists all of them."""
        names = frozenset(request.subscribe)
        was = subscription.interest
        subscription.is_legacy &= not names
        interest = _interest(names, is_legacy=subscription.is_legacy)
        if interest != was:
            subscription.interest, subscription.synced = interest, None
            if was.is_wildcard:
                subscription.again |= (interest.names - was.names) & subscription.known.keys()
            if not interest.is_wildcard:
                self._forget_others(subscription)

    def _forget_others(self, subscription: Subscription) -> None:
        names = subscription.interest.names
        kept = {name: version for name, version in subscription.known.items() if name in names}
        subscription.known = shared_versions(kept)
        subscription.again &= names

    def _respond(self, now: float) -> list[bytes]:
        responses: list[bytes] = []
        if self.due is not None and (now >= self.due or not (self._warming or self.subscriptions[CLUSTER].waiting)):
            self._warming, self.due = NO_NAMES, None
        are_routes_current = True
        for type_url, subscription in self.subscriptions.items():
            # a first answer never waits
            if self.due is not None and subscription.last and type_url in LAST:
                are_routes_current = False
                continue
            if subscription.waiting is None and subscription.synced is not self._snapshot.get(type_url, EMPTY):
                self._advance(type_url, now, responses, may_remove=type_url not in FIRST)
            if subscription.waiting is not None and type_url in LAST:
                are_routes_current = False
        for type_url in FIRST if are_routes_current else ():
            found = self.subscriptions.get(type_url)
            if found is not None and found.waiting is None and found.synced is not self._snapshot.get(type_url, EMPTY):
                self._advance(type_url, now, responses, may_remove=True)
        return responses

    def _advance(self, type_url: str, now: float, responses: list[bytes], *, may_remove: bool) -> None:
        """Append the next xDS response for ``type_url`` to ``responses``, if one is needed.

        Unless ``may_remove`` is true, the removal of resources is postponed.
        """
        subscription = self.subscriptions[type_url]
        wanted = self._snapshot.get(type_url, EMPTY)
        plan = self._plan(type_url, subscription, wanted, may_remove=may_remove)
        if plan is None:
            subscription.synced = wanted if may_remove else None
            return
        if plan.number <= subscription.last:
            plan = self._planner.again(plan)
        subscription.waiting, subscription.last, subscription.known = plan, plan.number, plan.known
        subscription.held = () if self.is_delta else plan.resources
        subscription.synced = wanted if plan.is_complete else None
        if subscription.again:
            subscription.again = without(subscription.again, plan.names)
        if type_url == CLUSTER:
            self.due = now + WARMING_SECONDS
        for needed, names in plan.needs.items():
            self._warm(needed, names)
        responses.append(plan.framed)

    def _plan(self, type_url: str, subscription: Subscription, wanted: Collection, *, may_remove: bool) -> Plan | None:
        interest, known = subscription.interest, subscription.known
        while subscription.suspects:
            part = [resource for resource in subscription.suspects[0] if resource.name in known]
            subscription.suspects = subscription.suspects[1:]
            # what has changed meanwhile may change back, to a version that the client never took
            subscription.again |= {resource.name for resource in part}
            if current := [resource for resource in part if wanted.versions.get(resource.name) == resource.version]:
                return self._planner.exactly(type_url, current, known, is_delta=True)
        again = subscription.again
        if self.is_delta:
            # Envoy answers 500 on listeners that still drain if their filter's configuration is taken away
            removes = may_remove and type_url != EXTENSION
            plan = self._planner.delta(type_url, interest, known, wanted, again, may_remove=removes)
        else:
            kept = wanted if may_remove else self._planner.with_old(wanted, subscription.held)
            plan = self._planner.state(type_url, interest, known, kept, again)
        if plan is None and not subscription.last and (interest.is_wildcard or type_url in (CLUSTER, LISTENER)):
            return self._planner.exactly(type_url, (), known, is_delta=self.is_delta)
        return plan

    def _warm(self, type_url: str, names: frozenset[str]) -> None:
        """Mark the resources ``names`` of ``type_url`` to be resent, even if they are unchanged.

        New or changed resources depend on them, and the client waits for them while warming.
        """
        found = self.subscriptions.get(type_url)
        if found is not None and (known := found.known.keys() & names):
            found.again, found.synced = shared_names(found.again | known), None
        if type_url == ENDPOINTS:
            self._warming = with_served(self._warming, names, self._snapshot.get(ENDPOINTS, EMPTY))


def _interest(names: frozenset[str], *, is_legacy: bool) -> Interest:
    is_explicit = EVERYTHING in names
    return Interest(is_explicit or is_legacy, shared_names(names - {EVERYTHING} if is_explicit else names))
