"""Any engine against a model that is a list of dictionaries: embedded, embedded over the wire, and a real etcd.

``StoreMachine`` asks for an engine only by ``open_engine``. SEXTANT_EFFORT asks for more examples of each.
"""

import asyncio
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import (
    CompactedError,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    Event,
    EventType,
    FutureRevisionError,
    KeyValue,
    PutRequest,
    RangeRequest,
    SortOrder,
    SortTarget,
    TxnRequest,
    WatchRequest,
)
from sextant._systems.etcd.errors import RefusedError
from sextant._systems.etcd.etcd_client import EtcdEngine
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._systems.etcd.server import StoreServer
from sextant._tools.testkit.store_recording import RecordingEngine, is_verifying
from tests.support.effort import scaled
from tests.support.etcd_servers import etcd_server, etcd_version
from tests.support.peers import needs_peer

pytestmark = pytest.mark.slow


class Model:
    """What etcd's documents say, in the plainest form: the whole state once per revision."""

    def __init__(self):
        self.states = {1: {}}
        self.events = []
        self.revision = 1
        self.compact_revision = 0
        self.leases = set()

    @property
    def state(self):
        return self.states[self.revision]

    def select(self, state, key, range_end):
        def matches(name):
            if not range_end:
                return name == key
            return name >= key and (range_end == b"\0" or name < range_end)

        return [state[name] for name in sorted(state) if matches(name)]

    def range(self, r):
        if r.revision > self.revision:
            raise FutureRevisionError
        if r.revision and r.revision < self.compact_revision:
            raise CompactedError(self.compact_revision)
        kvs = self.select(self.states[r.revision or self.revision], r.key, r.range_end)
        return self.finish(r, kvs)

    @staticmethod
    def finish(r, kvs):
        count = len(kvs)
        if r.count_only:
            return [], count, False
        if r.min_mod_revision:
            kvs = [kv for kv in kvs if kv.mod_revision >= r.min_mod_revision]
        if r.max_mod_revision:
            kvs = [kv for kv in kvs if kv.mod_revision <= r.max_mod_revision]
        if r.limit and r.sort_order is SortOrder.NONE and not r.min_mod_revision and not r.max_mod_revision:
            kvs = kvs[: r.limit + 1]
        field = {SortTarget.KEY: 0, SortTarget.VALUE: 1, SortTarget.CREATE: 2, SortTarget.MOD: 3, SortTarget.VERSION: 4}
        kvs = sorted(kvs, key=lambda kv: kv[field[r.sort_target]], reverse=r.sort_order is SortOrder.DESCEND)
        more = bool(r.limit) and len(kvs) > r.limit
        kvs = kvs[: r.limit] if r.limit else kvs
        return [kv._replace(value=b"") if r.keys_only else kv for kv in kvs], count, more

    def holds(self, c):
        kvs = self.select(self.state, c.key, c.range_end)
        if not kvs:
            if c.target is CompareTarget.VALUE:
                return False
            kvs = [KeyValue(b"", b"", 0, 0, 0, 0)]
        field = {
            "VERSION": "version",
            "CREATE": "create_revision",
            "MOD": "mod_revision",
            "VALUE": "value",
            "LEASE": "lease",
        }
        operators = {"EQUAL": "__eq__", "GREATER": "__gt__", "LESS": "__lt__", "NOT_EQUAL": "__ne__"}
        return all(getattr(getattr(kv, field[c.target.name]), operators[c.result.name])(c.operand) for kv in kvs)

    def txn(self, compares, success, failure):
        """Apply and return the outcome and, per operation, what the test compares."""
        succeeded = all(self.holds(compare) for compare in compares)
        state, events, results = dict(self.state), [], []
        revision = self.revision + 1
        operations = success if succeeded else failure
        for op in operations:
            if isinstance(op, PutRequest) and op.lease and op.lease not in self.leases:
                raise LookupError
        for op in operations:
            if isinstance(op, PutRequest):
                old = state.get(op.key)
                create, version = (old.create_revision, old.version + 1) if old else (revision, 1)
                state[op.key] = KeyValue(op.key, op.value, create, revision, version, op.lease)
                events.append(Event(EventType.PUT, state[op.key], old))
                results.append(old if op.prev_kv else None)
            elif isinstance(op, DeleteRangeRequest):
                gone = self.select(state, op.key, op.range_end)
                for kv in gone:
                    del state[kv.key]
                    events.append(Event(EventType.DELETE, KeyValue(kv.key, b"", 0, revision, 0, 0), kv))
                results.append((len(gone), gone if op.prev_kv else []))
            else:
                results.append(self.finish(op, self.select(state, op.key, op.range_end)))
        if events:
            self.revision = revision
            self.states[revision] = state
            self.events += events
        return succeeded, results

    def revoke(self, lease):
        self.leases.remove(lease)
        names = [name for name, kv in sorted(self.state.items()) if kv.lease == lease]
        if names:
            self.txn([], [DeleteRangeRequest(name) for name in names], [])

    def heard(self, request):
        """Return the events a watch must have told by now."""
        told = []
        for event in self.events:
            if event.kv.mod_revision < request.start_revision:
                continue
            if not self.select({event.kv.key: event.kv}, request.key, request.range_end):
                continue
            if (request.no_put and event.type is EventType.PUT) or (
                request.no_delete and event.type is EventType.DELETE
            ):
                continue
            told.append(event if request.prev_kv else event._replace(prev_kv=None))
        return told


# where an example takes long, a failure is told as it is found
QUICK = (Phase.explicit, Phase.reuse, Phase.generate)
KEYS = [b"a", b"a/1", b"a/2", b"b", b"b/1", b"c", b"\xff"]
keys = st.sampled_from(KEYS)
values = st.sampled_from([b"", b"x", b"y", b"long" * 50])
range_ends = st.sampled_from([b"", b"", b"\0", b"a0", b"b", b"c", b"\xff"])
puts = st.builds(
    PutRequest,
    keys,
    values,
    lease=st.sampled_from([0, 0, 0, 1, 2]),
    prev_kv=st.booleans(),
    ignore_value=st.just(value=False),
    ignore_lease=st.just(value=False),
)
deletes = st.builds(DeleteRangeRequest, keys, range_ends, prev_kv=st.booleans())
ranges = st.builds(
    RangeRequest,
    keys,
    range_ends,
    limit=st.integers(0, 3),
    sort_order=st.sampled_from(SortOrder),
    sort_target=st.sampled_from([SortTarget.KEY, SortTarget.MOD, SortTarget.CREATE]),
    keys_only=st.booleans(),
    count_only=st.booleans(),
    min_mod_revision=st.sampled_from([0, 0, 3]),
    max_mod_revision=st.sampled_from([0, 0, 9]),
)
number_compares = st.builds(
    Compare,
    keys,
    st.sampled_from([CompareTarget.VERSION, CompareTarget.CREATE, CompareTarget.MOD, CompareTarget.LEASE]),
    st.sampled_from(CompareResult),
    st.integers(0, 6),
    range_ends,
)
value_compares = st.builds(
    Compare, keys, st.just(CompareTarget.VALUE), st.sampled_from(CompareResult), values, range_ends
)
compares = st.lists(number_compares | value_compares, max_size=2)
operations = st.lists(puts | deletes | ranges, max_size=4)


class StoreMachine(RuleBasedStateMachine):
    """Random requests, restarts and watches; after each step the engine says what the model says."""

    can_reopen = True
    # whether a put within a deletion without an end is refused, as every other overlap is
    sees_endless_overlaps = True
    # whether writes at once happen in the order in which they were asked for
    keeps_order = True

    def __init__(self):
        super().__init__()
        self.directory = Path(tempfile.mkdtemp(prefix="sextant-model-"))
        self.loop = asyncio.Runner()
        self.model = Model()
        self.watches = []

    async def open_engine(self):
        engine = self.embedded()
        await engine.start(self.host)
        return engine

    def embedded(self):
        options = EngineOptions(history=HistoryLimits(max_events=12))
        return local_engine(self.directory / "store", SystemClock(), options)

    def run(self, coroutine):
        return self.loop.run(asyncio.wait_for(coroutine, 20))

    @initialize()
    def start(self):
        async def opened():
            self.host = await StandaloneHost("model").__aenter__()
            self.engine = await self.open_engine()
            if is_verifying():
                self.engine = await RecordingEngine.over(self.engine)

        self.run(opened())

    def stop(self):
        async def closed():
            if is_verifying():
                await self.engine.check()
            await self.engine.stop()
            await self.host.__aexit__(None, None, None)

        self.run(closed())

    def teardown(self):
        if hasattr(self, "engine"):
            self.stop()
        self.loop.close()
        shutil.rmtree(self.directory)

    @precondition(lambda self: self.can_reopen)
    @rule()
    def reopen(self):
        self.stop()
        self.start()
        self.watches.clear()

    @rule(request=puts)
    def put(self, request):
        try:
            _, (old,) = self.model.txn([], [request], [])
        except LookupError:
            with pytest.raises(RefusedError, match="requested lease not found"):
                self.run(self.engine.put(request))
            return
        response = self.run(self.engine.put(request))
        assert (response.revision, response.prev_kv) == (self.model.revision, old)

    @rule(request=deletes)
    def delete(self, request):
        _, ((count, gone),) = self.model.txn([], [request], [])
        response = self.run(self.engine.delete_range(request))
        assert (response.revision, response.deleted, response.prev_kvs) == (self.model.revision, count, gone)

    @rule(compare=compares, success=operations, failure=operations)
    def txn(self, compare, success, failure):
        request = TxnRequest(tuple(compare), tuple(success), tuple(failure))
        if not self.sees_endless_overlaps and any(overlaps_endlessly(branch) for branch in (success, failure)):
            return
        if writes_twice(success) or writes_twice(failure):
            with pytest.raises(RefusedError, match="duplicate key"):
                self.run(self.engine.txn(request))
            return
        try:
            succeeded, results = self.model.txn(compare, success, failure)
        except LookupError:
            with pytest.raises(RefusedError, match="requested lease not found"):
                self.run(self.engine.txn(request))
            return
        response = self.run(self.engine.txn(request))
        assert (response.revision, response.succeeded) == (self.model.revision, succeeded)
        assert [outcome(inner) for inner in response.responses] == results

    @rule(puts_=st.lists(puts.filter(lambda put: not put.lease), max_size=5))
    def put_at_once(self, puts_):
        async def together():
            return await asyncio.gather(*(self.engine.put(put) for put in puts_))

        answered = sorted(zip(self.run(together()), range(len(puts_)), strict=True), key=lambda pair: pair[0].revision)
        if self.keeps_order:
            assert [number for _, number in answered] == list(range(len(puts_)))
        for response, number in answered:
            _, (old,) = self.model.txn([], [puts_[number]], [])
            assert (response.revision, response.prev_kv) == (self.model.revision, old)

    @rule(request=ranges, back=st.integers(0, 20), ahead=st.just(0) | st.integers(0, 2))
    def range(self, request, back, ahead):
        revision = max(0, self.model.revision - back) + ahead
        request = replace(request, revision=revision)
        try:
            expected = self.model.range(request)
        except (CompactedError, FutureRevisionError) as exc:
            with pytest.raises(type(exc)):
                self.run(self.engine.range(request))
            return
        response = self.run(self.engine.range(request))
        assert (response.kvs, response.count, response.more) == expected
        assert response.revision == self.model.revision

    @rule(lease=st.sampled_from([1, 2]))
    def grant_or_revoke(self, lease):
        if lease in self.model.leases:
            self.model.revoke(lease)
            self.run(self.engine.lease_revoke(lease))
        else:
            self.model.leases.add(lease)
            self.run(self.engine.lease_grant(1000, lease))

    @rule(back=st.integers(0, 10), physical=st.booleans())
    def compact(self, back, physical):
        revision = max(1, self.model.revision - back)
        if revision <= self.model.compact_revision:
            with pytest.raises(CompactedError):
                self.run(self.engine.compact(revision))
            return
        # what a compaction hides from watches that are behind is another test's matter
        self.listen()
        self.model.compact_revision = revision
        self.run(self.engine.compact(revision, physical=physical))

    @rule(
        key=keys,
        range_end=range_ends,
        back=st.integers(0, 15),
        prev_kv=st.booleans(),
        filters=st.sampled_from([{}, {}, {"no_put": True}, {"no_delete": True}]),
    )
    def watch(self, key, range_end, back, prev_kv, filters):
        if range_end not in (b"", b"\0") and key >= range_end:
            return
        start = max(self.model.revision + 1 - back, self.model.compact_revision + 1, 1)
        request = WatchRequest(key, range_end, start, prev_kv, **filters)
        self.watches.append((request, self.run(self.engine.watch(request)), []))

    @rule()
    def listen(self):
        for request, watch, told in self.watches:
            if request.start_revision <= self.model.revision:
                expected = self.model.heard(request)
                told.extend(self.run(self.heard(watch)))
                assert told == expected

    async def heard(self, watch):
        """Return what a watch has told since the last time."""
        events = []
        watch.request_progress()
        while (batch := await watch.next()).revision < self.model.revision or batch.events:
            events += batch.events
        return events

    @invariant()
    def tells_the_same_state(self):
        if hasattr(self, "engine"):
            response = self.run(self.engine.range(RangeRequest(b"\0", b"\0")))
            assert response.kvs == [self.model.state[name] for name in sorted(self.model.state)]
            assert sorted(self.run(self.engine.leases())) == sorted(self.model.leases)
            for lease in self.model.leases:
                attached = sorted(kv.key for kv in response.kvs if kv.lease == lease)
                assert self.run(self.engine.lease_time_to_live(lease, keys=True)).keys == attached


def writes_twice(ops):
    written = [op.key for op in ops if isinstance(op, PutRequest)]
    ranges_ = [op for op in ops if isinstance(op, DeleteRangeRequest)]
    overlap = any(Model().select({key: key}, op.key, op.range_end) for key in written for op in ranges_)
    return overlap or len(set(written)) < len(written)


def overlaps_endlessly(ops):
    return writes_twice(ops) and not writes_twice([op for op in ops if getattr(op, "range_end", b"") != b"\0"])


def outcome(response):
    if hasattr(response, "kvs"):
        return response.kvs, response.count, response.more
    if hasattr(response, "deleted"):
        return response.deleted, response.prev_kvs
    return response.prev_kv


class WireMachine(StoreMachine):
    """The embedded engine behind its server, asked by the client."""

    async def open_engine(self):
        self.server = StoreServer(self.embedded(), [TCPListener("127.0.0.1", 0)])
        await self.server.start(self.host)
        engine = EtcdEngine(["{}:{}".format(*self.server.addresses[0])])
        await engine.start(self.host)
        return engine

    def stop(self):
        async def closed():
            await self.engine.stop()
            await self.server.stop()
            await self.host.__aexit__(None, None, None)

        self.run(closed())


class EtcdMachine(StoreMachine):
    """A real etcd, a new one for every example."""

    can_reopen = False
    sees_endless_overlaps = False
    keeps_order = False

    async def open_engine(self):
        options = ["--unsafe-no-fsync"] if etcd_version() >= (3, 5) else []
        self.etcd = etcd_server(self.directory, *options)
        server = self.etcd.__enter__()
        engine = EtcdEngine([server.address])
        await engine.start(self.host)
        return engine

    def teardown(self):
        try:
            super().teardown()
        finally:
            if hasattr(self, "etcd"):
                self.etcd.__exit__(None, None, None)


def examples(short, phases=tuple(Phase)):
    return settings(
        max_examples=scaled(short),
        stateful_step_count=30,
        deadline=None,
        phases=phases,
        suppress_health_check=[HealthCheck.too_slow],
    )


class TestEmbedded(StoreMachine.TestCase):
    settings = examples(40)


class TestOverTheWire(WireMachine.TestCase):
    settings = examples(15, QUICK)


@pytest.mark.timeout(1800)
@needs_peer("etcd")
class TestEtcd(EtcdMachine.TestCase):
    settings = examples(5, QUICK)
