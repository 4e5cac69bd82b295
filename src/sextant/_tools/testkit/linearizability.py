"""A linearizability checker for histories of concurrent store requests.

Each response carries a revision, which fixes the request's position: a mutating transaction is at its revision, any
other request just after it. The checker replays by revision and compares every response field with ``store_model``.
Like Wing and Gong's algorithm it searches, but only to assign requests *without* a response to revisions that no
response claims; such a request may also never have happened. Real-time order is checked too: a request called after
another returned must not precede it.

Setting ``Call.impossible_after`` keeps the search small, by limiting a lost request to the revisions before its server
died.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from sextant._systems.etcd.engine import (
    DeleteRangeResponse,
    Event,
    KeyValue,
    Operation,
    PutResponse,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from sextant._tools.testkit.store_model import Model, Response, mutates

State = Mapping[bytes, KeyValue]


class NotLinearizableError(AssertionError):
    """The history is not linearizable: no sequential order of the requests explains the responses."""


@dataclass(slots=True, eq=False)
class Call:
    """One request in a history. ``called`` and ``returned`` are logical timestamps from one shared counter.

    Without ``returned``, the outcome is unknown. Returned without a response means rejected, with no effect.
    ``impossible_after`` is the time after which an unanswered request cannot take effect, because its server died.
    """

    request: Operation
    called: int
    returned: int | None = None
    response: Response | None = None
    impossible_after: int | None = None

    @property
    def is_unknown(self) -> bool:
        return self.returned is None

    @property
    def revision(self) -> int:
        assert self.response is not None, "only an answer has a revision"
        return self.response.revision

    @property
    def may_be_stale(self) -> bool:
        return isinstance(self.request, RangeRequest) and self.request.serializable


class Verdict(NamedTuple):
    """A summary of a history that passed the check."""

    answered: int
    revisions: int
    unknown_that_happened: int
    unknown_that_did_not: int


def check_history(
    calls: Sequence[Call], base: Model | None = None, given: Mapping[int, Sequence[Event]] | None = None
) -> Verdict:
    """Check that the history ``calls`` is linearizable, and return a summary of it.

    ``base`` is the initial state, by default the empty store. ``given`` maps the revisions that no request caused, such
    as lease expiries, to their events.

    Raises:
        NotLinearizableError: names the first request, in revision order, that cannot be explained.

    """
    return _Search(calls, base or Model(), given or {}).run()


class _Branch(NamedTuple):
    """A backtracking point of the search: the unanswered requests not yet tried as the cause of ``revision``."""

    revision: int
    before: Model
    used: frozenset[int]  # the unanswered requests that stand before, but for those that could no longer happen anyway
    candidates: Iterator[int]


class _Search:
    def __init__(self, calls: Sequence[Call], base: Model, given: Mapping[int, Sequence[Event]]) -> None:
        self._given = given
        self._states: dict[int, State] = {}
        self._base = Model(base.revision, base.state.values(), self._past)
        answered = [call for call in calls if call.response is not None]
        self._floors = _floors(calls)
        self._unknown = [call for call in calls if call.is_unknown]
        self._ceilings = _ceilings(self._unknown, answered)
        self._writes = self._by_revision([call for call in answered if call.response and mutates(call.response)])
        self._reads: dict[int, list[Call]] = {}
        for call in answered:
            if call.response is not None and not mutates(call.response):
                self._reads.setdefault(call.revision, []).append(call)
        self._last = max((call.revision for call in answered), default=base.revision)
        self._answered = len(answered)
        self._asked = {revision for call in calls for revision in _asked_revisions(call.request)}
        self._evidence = _evidence(answered)
        self._seen: set[tuple[int, frozenset[int], int]] = set()
        self._deepest = (0, "")

    def run(self) -> Verdict:
        self._check_real_time()
        branches: list[_Branch] = []
        model, used = self._base.copy(), frozenset[int]()
        self._keep(model)
        is_open = self._reads_fit(model)
        while not (is_open and model.revision >= self._last):
            if is_open and self._has_claim(model.revision + 1):
                is_open = self._follow(model)
                continue
            if is_open:
                candidates = iter(range(len(self._unknown)))
                branches.append(_Branch(model.revision + 1, model.copy(), used, candidates))
            if not branches:
                raise NotLinearizableError(self._deepest[1])
            model, used, is_open = self._try_next(branches)
        revisions = model.revision - self._base.revision
        happened = sum(not self._has_claim(self._base.revision + number) for number in range(1, revisions + 1))
        return Verdict(self._answered, revisions, happened, len(self._unknown) - happened)

    def _by_revision(self, writes: Sequence[Call]) -> dict[int, Call]:
        found: dict[int, Call] = {}
        for call in writes:
            if call.revision in found:
                both = f"{found[call.revision].request} and {call.request}"
                raise NotLinearizableError(f"revision {call.revision} was given twice: to {both}")
            found[call.revision] = call
        return found

    def _check_real_time(self) -> None:
        for call in (*self._writes.values(), *(read for reads in self._reads.values() for read in reads)):
            floor = self._floors[call]
            is_write = call.response is not None and mutates(call.response)
            if not call.may_be_stale and call.revision < floor + is_write:
                raise NotLinearizableError(
                    f"{call.request} was answered at revision {call.revision}, "
                    f"though {floor} had been told before it was called"
                )

    def _past(self, revision: int) -> State:
        return self._states.get(revision, {})

    def _has_claim(self, revision: int) -> bool:
        return revision in self._writes or revision in self._given

    def _follow(self, model: Model) -> bool:
        """Advance ``model`` by one revision whose cause is known: an answered write, or events given by the caller.

        Returns whether the model agrees with the responses at that revision.
        """
        revision = model.revision + 1
        call = self._writes.get(revision)
        if call is None:
            model.replay(revision, self._given[revision])
        else:
            expected = model.apply(call.request).response
            if expected != call.response and not self._is_beyond(call.request):
                return self._fail(revision, call, expected)
        self._keep(model)
        return self._reads_fit(model)

    def _try_next(self, branches: list[_Branch]) -> tuple[Model, frozenset[int], bool]:
        revision, before, used, candidates = branches[-1]
        for number in candidates:
            call = self._unknown[number]
            if number in used or not self._floors[call] < revision <= self._ceilings[number]:
                continue
            model = before.copy()
            events = model.apply(call.request).events
            kvs = {event.kv for event in events}
            state = hash(frozenset(model.state.values()))
            now = frozenset(position for position in (*used, number) if self._ceilings[position] > revision)
            if not events or not self._evidence.get(revision, set()) <= kvs or (revision, now, state) in self._seen:
                continue
            self._seen.add((revision, now, state))
            self._keep(model)
            return model, now, self._reads_fit(model)
        branches.pop()
        self._note(revision, f"no request without an answer explains revision {revision}")
        return before, used, False

    def _reads_fit(self, model: Model) -> bool:
        revision = model.revision
        for call in self._reads.get(revision, ()):
            # should it change the model after all, the answer differs and this model is given up
            expected = model.apply(call.request).response
            if expected != call.response and not self._is_beyond(call.request):
                return self._fail(revision, call, expected)
        return True

    def _keep(self, model: Model) -> None:
        if model.revision in self._asked:
            self._states[model.revision] = dict(model.state)

    def _is_beyond(self, request: Operation) -> bool:
        """Whether a request reads a revision from before the start of the history, which cannot be checked."""
        return any(revision < self._base.revision for revision in _asked_revisions(request))

    def _fail(self, revision: int, call: Call, expected: Response) -> bool:
        self._note(revision, f"at revision {revision} {call.request} was answered {call.response}, not {expected}")
        return False

    def _note(self, revision: int, text: str) -> None:
        if revision > self._deepest[0]:
            self._deepest = (revision, text)


def _floors(calls: Sequence[Call]) -> dict[Call, int]:
    """Return, for each call, the highest revision in any response received before it was made."""
    moments: list[tuple[int, bool, Call]] = []
    for call in calls:
        moments.append((call.called, False, call))
        if call.returned is not None and call.response is not None and not call.may_be_stale:
            moments.append((call.returned, True, call))
    floors: dict[Call, int] = {}
    newest = 0
    for _, is_return, call in sorted(moments, key=lambda moment: moment[:2]):
        if is_return:
            newest = max(newest, call.revision)
        else:
            floors[call] = newest
    return floors


def _ceilings(unknown: Sequence[Call], answered: Sequence[Call]) -> list[float]:
    """Return, for each unanswered request in ``unknown``, the latest revision at which it may have taken effect.

    The bound comes from the ``answered`` requests made after its server died.
    """
    later = sorted((call for call in answered if not call.may_be_stale), key=lambda call: call.called, reverse=True)
    deaths = {call.impossible_after for call in unknown if call.impossible_after is not None}
    last: dict[int | None, float] = {None: inf}
    lowest, seen = inf, 0
    for death in sorted(deaths, reverse=True):
        while seen < len(later) and later[seen].called > death:
            call = later[seen]
            lowest = min(lowest, call.revision - (call.response is not None and mutates(call.response)))
            seen += 1
        last[death] = lowest
    return [last[call.impossible_after] for call in unknown]


def _evidence(answered: Sequence[Call]) -> dict[int, set[KeyValue]]:
    """Return the key-value pairs seen in responses, grouped by their mod_revision."""
    found: dict[int, set[KeyValue]] = {}
    for call in answered:
        is_bare = isinstance(call.request, RangeRequest) and call.request.keys_only
        for kv in () if is_bare or call.response is None else _shown(call.response):
            found.setdefault(kv.mod_revision, set()).add(kv)
    return found


def _asked_revisions(request: Operation) -> Iterator[int]:
    if isinstance(request, RangeRequest):
        if request.revision > 0:
            yield request.revision
    elif isinstance(request, TxnRequest):
        for inner in (*request.success, *request.failure):
            yield from _asked_revisions(inner)


def _shown(response: Response) -> Iterator[KeyValue]:
    if isinstance(response, RangeResponse):
        yield from response.kvs
    elif isinstance(response, DeleteRangeResponse):
        yield from response.prev_kvs
    elif isinstance(response, PutResponse):
        if response.prev_kv is not None:
            yield response.prev_kv
    elif isinstance(response, TxnResponse):
        for inner in response.responses:
            # a range inside may have been asked for keys only: its values are no evidence
            if not isinstance(inner, RangeResponse):
                yield from _shown(inner)
