"""Backups go both ways: etcd's tools restore ours, and a store is made from those of an etcd.

The same hash, leases and users.
"""

import os
import random
import subprocess

import pytest

from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from sextant._systems.etcd.etcd_client import Credentials, EtcdClient, Permission, PermissionType
from sextant._systems.etcd.snapshot import restore
from tests.support.etcd_servers import ETCDCTL, etcd_server, needs_etcd, patience, sextant_server
from tests.support.peers import find_peer


def restores(program):
    """Whether a program can restore snapshots: etcdctl up to 3.5 does, then etcdutl."""
    command = [program, "snapshot", "restore", "--help"]
    return "--data-dir" in subprocess.run(command, capture_output=True, text=True, check=False, env=ENV).stdout


ENV = os.environ | {"ETCDCTL_API": "3"}
PROGRAMS = (find_peer("etcdutl"), ETCDCTL)
ETCDUTL = next((program for program in PROGRAMS if program and restores(program)), None)
pytestmark = [pytest.mark.ci, pytest.mark.slow, pytest.mark.timeout(300), needs_etcd]
ROOT = patience(Credentials("root", "secret"))


async def fill(client, rng, ends_with_deletion):
    """Write, delete and compact; then users, without whom nobody may do anything."""
    lease = await client.lease_grant(5000)
    revision = 1
    for number in range(200):
        key = b"key/%d" % rng.randrange(30)
        put = PutRequest(key, rng.randbytes(rng.choice([0, 10, 5000])), lease.id if rng.random() < 0.1 else 0)
        deletion = DeleteRangeRequest(b"key/%d" % rng.randrange(30), rng.choice([b"", b"key/5"]))
        both = [PutRequest(b"txn/%d" % number), deletion, PutRequest(b"x")]
        revision = (await client.txn(TxnRequest(success=tuple(rng.choice([[put], [deletion], both]))))).revision
    if ends_with_deletion:
        revision = (await client.delete_range(DeleteRangeRequest(b"txn/", b"x0"))).revision
        await client.compact(revision, physical=True)
    else:
        await client.compact(revision - rng.randrange(100), physical=True)
    await client.role_add("reader")
    await client.role_grant_permission("reader", Permission(PermissionType.READ, b"key/", b"key0"))
    for name, role in (("root", "root"), ("somebody", "reader")):
        await client.user_add(name, "secret")
        if role == "root":
            await client.role_add(role)
        await client.user_grant_role(name, role)
    await client.auth_enable()


async def told(address):
    """Return what a server says of what it holds."""
    async with EtcdClient(address, ROOT) as client:
        found = await client.hash_kv()
        return (
            found.hash,
            found.compact_revision,
            await client.range(RangeRequest(b"\0", b"\0")),
            await client.leases(),
            [await client.user_roles(name) for name in await client.users()],
            await client.roles(),
            await client.role_permissions("reader"),
        )


async def backup(server, path, rng, ends_with_deletion):
    """Fill a server, save a snapshot, and return what it held."""
    async with EtcdClient(server.address, patience()) as client:
        await fill(client, rng, ends_with_deletion)
    async with EtcdClient(server.address, ROOT) as client:
        path.write_bytes(b"".join([chunk async for chunk in client.snapshot()]))
    return await told(server.address)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long(but_every=4)
async def test_a_store_is_made_from_etcds_backup(tmp_path, seed):
    with etcd_server(tmp_path) as etcd:
        expected = await backup(etcd, tmp_path / "backup", random.Random(seed), seed % 2)
    restore(tmp_path / "backup", tmp_path / "restored")
    server = sextant_server(tmp_path / "restored").start()
    try:
        assert await told(server.wait_until_healthy().address) == expected
    finally:
        server.kill()


@pytest.mark.skipif(ETCDUTL is None, reason="no etcdutl, or etcdctl before 3.6, on this machine")
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long(but_every=4)
async def test_etcds_tools_restore_our_backup(tmp_path, seed):
    server = sextant_server(tmp_path / "ours").start()
    try:
        expected = await backup(server.wait_until_healthy(), tmp_path / "backup", random.Random(seed), seed % 2)
    finally:
        server.kill()
    command = [ETCDUTL, "snapshot", "restore", str(tmp_path / "backup"), f"--data-dir={tmp_path / 'm0'}"]
    subprocess.run(command, check=True, env=ENV)
    with etcd_server(tmp_path) as etcd:
        assert await told(etcd.address) == expected
