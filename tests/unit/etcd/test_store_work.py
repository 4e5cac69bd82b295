"""What a request costs, counted in steps of the interpreter: it does not grow with what the request leaves alone."""

import random
import sys
from collections import deque
from contextlib import contextmanager

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd import mvcc
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.engine import (
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    TxnRequest,
    TxnResponse,
)
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_api.leases import Leases
from sextant._systems.etcd.etcd_proto.encode import reply
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.transaction import Evaluation, Pending


@contextmanager
def traced():
    """Yield a list that gets an entry for each call, line and return in the store's code."""
    steps, former = [], sys.gettrace()

    def note(frame, event, _argument):
        if not frame.f_globals.get("__name__", "").startswith("sextant._systems.etcd."):
            return None
        steps.append(event)
        return note

    sys.settrace(note)
    try:
        yield steps
    finally:
        sys.settrace(former)


def write(state, *operations):
    evaluation = Evaluation(Pending(state), bool)
    evaluation.txn(TxnRequest(success=operations))
    if evaluation.commit:
        state.apply(evaluation.commit)


@pytest.mark.uncompiled
def test_a_page_of_an_old_revision_does_not_read_the_keys_after_it():
    state = mvcc.State()
    write(state, *(PutRequest(b"%04d" % number) for number in range(4000)))
    write(state, DeleteRangeRequest(b"0001"), PutRequest(b"0002", b"changed"), PutRequest(b"new"), PutRequest(b"newer"))
    with traced() as steps:
        page = state.range(RangeRequest(b"0", b"\0", limit=3, revision=2))
    assert [(kv.key, kv.value) for kv in page.kvs] == [(b"0000", b""), (b"0001", b""), (b"0002", b"")]
    assert (page.count, page.more) == (4000, True)
    assert len(steps) < 1000


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_pages_of_an_old_revision_are_what_they_were_at_that_time(seed):
    rng, state, answers = random.Random(seed), mvcc.State(mvcc.HistoryLimits(max_events=60)), {}
    for _ in range(100):
        keys = [b"%02d" % number for number in rng.sample(range(30), rng.randint(1, 3))]
        write(state, *(rng.choice([PutRequest, PutRequest, DeleteRangeRequest])(key) for key in keys))
        asked = RangeRequest(keys[0], rng.choice([b"25", b"\0"]), limit=rng.randint(1, 8), revision=state.revision)
        answers[asked] = state.range(asked)
        for request, then in answers.items():
            if request.revision >= state.floor:
                now = state.range(request)
                assert (now.kvs, now.count, now.more) == (then.kvs, then.count, then.more)


def test_commits_are_found_from_either_end_of_the_history():
    state = mvcc.State()
    for _ in range(1500):
        write(state, PutRequest(b"a"))
    for first in (0, 2, 501, 502, 1501, 1502, 2000):
        assert [commit.revision for commit in state.commits_since(first)] == list(range(max(first, 2), 1502))


@pytest.mark.uncompiled
def test_a_watch_from_the_last_read_does_not_go_through_the_history():
    """As each client opens one that waits for a lock."""
    state, passed = mvcc.State(), []

    class Noting(deque):
        def __iter__(self):
            return (passed.append(commit) or commit for commit in super().__iter__())

        def __reversed__(self):
            return (passed.append(commit) or commit for commit in super().__reversed__())

    state._commits = Noting()
    for _ in range(500):
        write(state, PutRequest(b"a"))
    assert [commit.revision for commit in state.commits_since(501)] == [501]
    assert len(passed) == 1


@pytest.mark.uncompiled
async def test_a_renewal_does_not_look_at_the_keys_of_its_lease(store):
    await store.lease_grant(600, 7)
    await store.txn(TxnRequest(success=tuple(PutRequest(b"%d" % number, lease=7) for number in range(128))))
    async with StandaloneHost("leases") as host:
        leases = Leases(ApiContext.over(store, host))
        with traced() as steps:
            answer = await leases.keep_alive(Caller(), {"ID": 7})
    assert answer["TTL"] == 600
    assert len(steps) < 400


@pytest.mark.uncompiled
def test_equal_replies_to_the_puts_of_a_transaction_are_encoded_once():
    plain = [PutResponse(5) for _ in range(50)]
    with traced() as steps:
        encoded = reply(TxnResponse(5, True, [*plain, PutResponse(5, KeyValue(b"a", b"b", 2, 2, 1, 0)), *plain]), b"")
    puts = [one["response_put"] for one in SCHEMA["TxnResponse"].decode(encoded)["responses"]]
    assert [one["header"]["revision"] for one in puts] == [5] * 101
    assert [at for at, one in enumerate(puts) if "prev_kv" in one] == [50]
    assert steps.count("call") < 100
