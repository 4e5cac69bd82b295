"""Migration between stores: a key with a lease expires in the target too."""

import pytest

from sextant._systems.etcd.engine import LeaseStatus, PutRequest, RangeRequest
from sextant._systems.etcd.migration import migrate


@pytest.mark.parametrize(
    ("granted", "remaining", "copied"),
    [(60, 0, True), (60, -3, True), (0, -1, False)],
    ids=["under a second left", "expired but not yet revoked", "revoked since the keys were read"],
)
async def test_no_key_outlives_its_lease(open_store, tmp_path, monkeypatch, granted, remaining, copied):
    async def time_to_live(lease_id):
        return LeaseStatus(lease_id, granted, remaining)

    async with open_store() as source, open_store(directory=tmp_path / "target") as target:
        lease = await source.lease_grant(60)
        await source.put(PutRequest(b"leased", b"1", lease.id))
        await source.put(PutRequest(b"plain", b"2"))
        monkeypatch.setattr(source, "lease_time_to_live", time_to_live)
        result = await migrate(source, target)
        found = {kv.key: kv.lease for kv in (await target.range(RangeRequest(b"a", b"z"))).kvs}
    assert found == ({b"leased": lease.id, b"plain": 0} if copied else {b"plain": 0})
    assert (result.keys, result.leases) == (len(found), int(copied))
