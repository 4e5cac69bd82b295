"""Requests of an etcd's log, carried out on our store; the differential tests compare with etcd's state."""

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import Alarm, RangeRequest
from sextant._systems.etcd.replay import ReplayError, replay

PUT = {"put": {"key": b"k"}}


@pytest.fixture
async def store(open_store):
    async with open_store(VirtualClock(), EngineOptions(quota_bytes=1 << 40)) as engine:
        yield engine


async def test_it_tells_how_many_were_carried_out(store):
    requests = [
        PUT,
        {"put": {"key": b"k", "lease": 7}},
        {"lease_grant": {"ID": 7, "TTL": 60}},
        {"put": {"key": b"k", "lease": 7}},
        {"lease_checkpoint": b"\x0a\x04\x08\x07\x10\x05"},
        {"cluster_version_set": b"\x0a\x053.6.0"},
        {"compaction": {"revision": 9}},
        {"txn": {"success": [{"request_range": {"key": b"k", "revision": 9}}, {"request_put": {"key": b"k"}}]}},
        {"compaction": {"revision": 3}},
        {"compaction": {"revision": 3}},
        {"lease_revoke": {"ID": 7}},
        {"lease_revoke": {"ID": 7}},
    ]
    assert await replay(requests, store) == 5
    status = await store.status()
    assert (status.revision, status.compact_revision) == (4, 3)
    assert await store.leases() == []


async def test_alarms_refuse_what_they_refused_in_etcd(store):
    def alarm(kind, action):
        return {"alarm": {"memberID": 5, "alarm": kind.value, "action": action}}

    delete = {"delete_range": {"key": b"k"}}
    full = [PUT, alarm(Alarm.NOSPACE, 1), PUT, {"lease_grant": {"ID": 7, "TTL": 60}}, delete, alarm(Alarm.NOSPACE, 2)]
    assert await replay(full, store) == 4
    corrupt = [PUT, alarm(Alarm.CORRUPT, 1), PUT, delete, {"compaction": {"revision": 2}}, alarm(Alarm.CORRUPT, 2), PUT]
    assert await replay(corrupt, store) == 4
    assert (await store.status()).revision == 5
    assert store.alarms == ()


async def test_a_request_from_before_a_change_of_permissions(store):
    """A token may be older than the last change; etcd lets nobody write with it, not even an administrator."""
    put = {"header": {"username": "root", "auth_revision": 3}, **PUT}
    requests = [
        {"auth_user_add": {"name": "root", "hashedPassword": "eA=="}},
        {"auth_user_grant_role": {"user": "root", "role": "root"}},
        {"auth_enable": {}},
        put,
        {"header": {"username": "root"}, "auth_role_add": {"name": "r"}},
        put,
        PUT,
    ]
    assert await replay(requests, store) == 5
    assert (await store.range(RangeRequest(b"k"))).kvs[0].version == 1


@pytest.mark.slow
@pytest.mark.parametrize("deletion", [{"delete_range": {"key": b"0", "range_end": b"\0"}}, {"lease_revoke": {"ID": 7}}])
async def test_thousands_of_keys_go_in_one_revision(store, deletion):
    puts = [{"request_put": {"key": b"%d" % number, "lease": 7}} for number in range(4097)]
    txns = [{"txn": {"success": puts[start : start + 100]}} for start in range(0, 4097, 100)]
    await replay([{"lease_grant": {"ID": 7, "TTL": 60}}, *txns], store)
    assert await replay([deletion], store) == 1
    found = await store.range(RangeRequest(b"\0", b"\0"))
    assert (found.count, found.revision) == (0, len(txns) + 2)


async def test_what_only_etcd_allows_is_not_passed_over(store):
    with pytest.raises(ReplayError, match=r"etcd has carried out what this store refuses: .*the password has 73 bytes"):
        await replay([{"auth_user_add": {"name": "u", "password": "x" * 73}}], store)
