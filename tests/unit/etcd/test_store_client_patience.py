"""A client with ``wait_seconds`` waits for a slow cluster, but not for a member that the others have left behind."""

import asyncio

import pytest

from sextant._shared.foundation.clock import VirtualClock, timeout
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.etcd_client import EtcdClient, EtcdOptions, UnknownOutcomeError
from sextant._systems.etcd.etcd_proto.messages import SCHEMA


class SlowMember:
    """Takes 20 seconds for a write. With a ``term`` of 0 it does not tell its status."""

    def __init__(self, clock):
        self.clock, self.term = clock, 1

    async def unary(self, method, _data, timeout_seconds, **_):
        header = {"raft_term": self.term, "revision": 7}
        if method.endswith("/Status") and self.term:
            return SCHEMA["StatusResponse"].encode({"header": header, "leader": 1, "raftTerm": self.term})
        try:
            async with timeout(self.clock, timeout_seconds):
                await self.clock.sleep(20)
        except TimeoutError as error:
            raise GrpcError(Status.DEADLINE_EXCEEDED, "late") from error
        return SCHEMA["PutResponse"].encode({"header": header})

    async def close(self):
        pass


@pytest.mark.parametrize(
    ("wait_seconds", "terms", "waits"),
    [
        pytest.param(0, [1], False, id="by default"),
        pytest.param(60, [0], True, id="the only member is paused"),
        pytest.param(60, [1, 1, 1], True, id="all are slow"),
        pytest.param(60, [0, 0, 0], True, id="none answers"),
        pytest.param(60, [0, 1, 1], False, id="only the others answer"),
        pytest.param(60, [2, 2, 0], False, id="a new leader"),
    ],
)
async def test_a_slow_write(monkeypatch, wait_seconds, terms, waits):
    clock = VirtualClock()
    members = {f"http://127.0.0.1:{port}": SlowMember(clock) for port in range(1, len(terms) + 1)}
    monkeypatch.setattr("sextant._systems.etcd.etcd_client.endpoints.GrpcChannel", lambda url, *_, **__: members[url])
    async with EtcdClient(list(members), EtcdOptions(wait_seconds=wait_seconds), clock) as client:
        await client.status()
        for member, term in zip(members.values(), terms, strict=True):
            member.term = term
        write = asyncio.ensure_future(client.put(PutRequest(b"k")))
        await clock.advance(21 if waits else 3.1)
        if waits:
            assert write.result().revision == 7
        else:
            assert isinstance(write.exception(), UnknownOutcomeError)
