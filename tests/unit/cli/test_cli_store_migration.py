"""``sextant store migrate`` and the options of ``sextant store``."""

import asyncio
import sys
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.snapshots.revisions import read_store
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd import migration
from sextant._systems.etcd.auth.access import DOCUMENT
from sextant._systems.etcd.auth.directory import UsersAndRoles, is_password
from sextant._systems.etcd.auth_migration import migrate_with_users
from sextant._systems.etcd.engine import PutRequest, TxnRequest
from sextant._systems.etcd.factory import StoreServerConfig, create_server
from sextant._systems.etcd.local import FileLog
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.cli.commands.store.locations import engine_of
from sextant._tools.testkit.ports import free_port
from tests.support.etcd_servers import etcd_server, needs_etcd


@pytest.fixture
def source(tmp_path):
    log = FileLog(tmp_path / "old")
    log.open()
    log.close()
    return tmp_path / "old"


def test_options_without_effect_get_a_warning(cli, source, tmp_path):
    (authority := tmp_path / "ca.crt").touch()
    result = cli("store", "--user=a:secret", "migrate", "--cacert", authority, "-w", "json", source, tmp_path / "new")
    assert result.code == 0
    assert result.err == "warning: --write-out has no effect on migrate\n"


def test_without_options_there_is_no_warning(cli, source, tmp_path):
    result = cli("store", "migrate", source, tmp_path / "new")
    assert (result.code, result.err) == (0, "")


@needs_etcd
@pytest.mark.slow
def test_users_and_roles_go_from_an_etcd_to_a_directory_and_to_another_etcd(cli, tmp_path):
    def at(server, words):
        return cli("store", "--endpoints", server.address, "--command-timeout=40s", *words.split())

    middle = tmp_path / "middle"
    with etcd_server(tmp_path, "--bcrypt-cost=4") as old:
        for words in (
            *("put open 1", "put closed 2", "user add root:r", "user add app:a", "user add robot --no-password"),
            *("role add reader", "role grant-permission reader read open", "user grant-role app reader", "auth enable"),
        ):
            assert at(old, words).code == 0
        assert cli("store", "migrate", f"etcd://{old.address}", middle).code != 0
        assert "3 users and 2 roles" in cli("store", "migrate", "--user=root:r", f"etcd://{old.address}", middle).out
    access = UsersAndRoles.load(read_store(middle)[3]["auth"])
    assert access.is_enabled
    assert is_password("a", access.users["app"].password)
    (tmp_path / "second").mkdir()
    with etcd_server(tmp_path / "second", "--bcrypt-cost=4") as new:
        assert "first add the users app, root" in cli("store", "migrate", middle, f"etcd://{new.address}").err
        assert at(new, "get open").out == ""
        at(new, "user add root:r")
        at(new, "user add app:a")
        assert cli("store", "migrate", middle, f"etcd://{new.address}").code == 0
        assert at(new, "get open").code != 0
        assert at(new, "--user=app:a get open").out == "open\n1\n"
        assert "permission denied" in at(new, "--user=app:a get closed").err
        assert "robot" in at(new, "--user=root:r user list").out


@pytest.mark.slow
async def test_the_tls_options_are_used(source, tmp_path):
    pki = ClusterPKI(tmp_path / "pki", SystemClock())
    address = f"127.0.0.1:{free_port()}"
    config = StoreServerConfig(
        tmp_path / "new",
        listen=(f"https://{address}",),
        cert_file=str(pki.server().certificate),
        key_file=str(pki.server().key),
        client_ca_file=str(pki.ca_file),
    )
    flags = ["--cacert", pki.ca_file, "--cert", pki.admin().certificate, "--key", pki.admin().key]
    async with running({"store": create_server(config, {})}):
        command = [sys.executable, "-m", "sextant", "store", "migrate", *flags, source, f"etcd://{address}"]
        process = await asyncio.create_subprocess_exec(*command)
        assert await process.wait() == 0


@pytest.mark.parametrize("is_empty", [True, False])
async def test_a_failed_migration_leaves_no_open_copy_and_locks_no_other_store(tmp_path, monkeypatch, is_empty):
    access = UsersAndRoles()
    access.roles["root"] = []
    access.is_enabled = True
    monkeypatch.setattr(migration, "digest", AsyncMock(return_value="another"))
    write = TxnRequest(success=(PutRequest(b"secret", b"1"),))
    async with engine_of(str(tmp_path / "old")) as old, engine_of(str(tmp_path / "new")) as new:
        await old.txn(write)
        await old.put_document(DOCUMENT, access.dump())
        if not is_empty:
            await new.txn(write)
        with pytest.raises(migration.MigrationError):
            await migrate_with_users(old, new, print)
        assert new.documents.get(DOCUMENT) == (access.dump() if is_empty else None)
