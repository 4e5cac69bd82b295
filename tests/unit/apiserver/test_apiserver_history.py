"""The change history of running API servers: authors, rights, bounds, faults and a shared store."""

import asyncio
import base64
import shutil
import sqlite3
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.changes import list_changes
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    CORE_EVENTS,
    DEPLOYMENTS,
    LEASES,
    NAMESPACES,
    ROLEBINDINGS,
    ROLES,
    SECRETS,
)
from sextant._shared.kube.client.rest import RestClient, WriteOptions
from sextant._shared.kube.kinds.changes import PATH, Change, EventSummary, FieldChange, diff_lines
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.engine import RangeRequest
from sextant._systems.etcd.etcd_client.errors import UnknownOutcomeError
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.history import archive, recorder
from sextant._systems.kubernetes.apiserver.history.config import HistoryConfig, discard_archive, read_history_config
from sextant._systems.kubernetes.apiserver.history.replication import KEY
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from sextant._systems.kubernetes.apiserver.persistence.keyrange import ObjectStorage
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.cli.kubectl.changes import ChangesRequest, print_changes
from sextant._tools.cli.kubectl.session import Session
from tests.support.apiservers import CLOCK, eventually
from tests.support.applications import workload

pytestmark = pytest.mark.slow

MERGE = "application/merge-patch+json"
HIDDEN = base64.b64encode(b"hunter2-hunter2").decode()


@pytest.fixture
async def engine(tmp_path):
    store = local_engine(tmp_path / "store", CLOCK, files=FileOptions(Durability.RELAXED))
    async with running({"store": store}):
        yield store


@asynccontextmanager
async def serving(engine, directory, **core):
    history = HistoryConfig(directory / "history") if directory else None
    server = CompleteApiServer(ServerConfig(ApiServerConfig(**core), history=history), engine)
    async with running({"apiserver": server}):
        yield server


def alice(server):
    return client_for(server, "alice", ("system:masters",), user_agent="editor/1.0")


def named(name, **content):
    return {"metadata": {"name": name}, **content}


async def merge(client, path, patch):
    await client.call("PATCH", path, body=patch, content_type=MERGE)


async def names(client, **parameters):
    return [change.name for change in (await list_changes(client, **parameters)).items if change.user == "alice"]


async def test_writes_are_recorded_with_their_author_and_churn_is_not(engine, tmp_path):
    async with serving(engine, tmp_path) as server:
        client, path = alice(server), DEPLOYMENTS.path("default", "web")
        await client.create(DEPLOYMENTS, workload(), "default")
        await client.create(LEASES, named("lock"), "default")
        await client.create(CONFIGMAPS, named("tried"), "default", options=WriteOptions(dry_run=True))
        await merge(client, f"{path}/status", {"status": {"observedGeneration": 1}})
        headers = [("impersonate-user", "bob"), ("impersonate-group", "system:masters")]
        as_bob = RestClient(client.transport, user_agent="scaler", headers=headers)
        await merge(as_bob, f"{path}/scale", {"spec": {"replicas": 3}})
        await merge(client, path, {"metadata": {"finalizers": ["example.com/hold"]}})
        await client.delete(DEPLOYMENTS, "web", "default")
        await merge(client, path, {"metadata": {"finalizers": None}})
        changes = (await list_changes(client, namespace="default", automatic=True)).items
    assert [change.summary.removesuffix(" deployment/web") for change in changes] == [
        "alice (editor) created",
        "alice as bob (scaler) changed",
        *(f"alice (editor) {verb}" for verb in ("changed", "deleted", "finalized")),
    ]
    assert list(diff_lines(changes[1])) == ["~ spec.replicas: 1 -> 3"]
    assert "- spec.replicas: 3" in diff_lines(changes[3])


async def test_the_builds_in_a_projects_record_are_no_changes(engine, tmp_path):
    async with serving(engine, tmp_path) as server:
        client = alice(server)
        for name, labels in {"record": {"sextant.dev/record-of": "shop"}, "other": {}}.items():
            await client.create(CONFIGMAPS, {"metadata": {"name": name, "labels": labels}}, "default")
            await client.patch(CONFIGMAPS, name, {"data": {"build.web": "{}", "sync.web": "{}"}}, "default")
        assert await names(client) == ["record", "other", "other"]


async def test_no_secret_or_encrypted_value_reaches_the_disk_or_a_shared_store(engine, tmp_path):
    provider = f"{{aesgcm: {{keys: [{{name: k, secret: {base64.b64encode(b'k' * 32).decode()}}}]}}}}"
    (file := tmp_path / "encryption.yaml").write_text(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n"
        f"resources: [{{resources: [configmaps, events], providers: [{provider}]}}]"
    )
    async with serving(engine, tmp_path, encryption=read_encryption_config(file), shared_store=True) as server:
        client = alice(server)
        copies = {"kubectl.kubernetes.io/last-applied-configuration": HIDDEN, "copy": HIDDEN}
        secret = {"metadata": {"name": "db", "annotations": copies}, "stringData": {"user": "hunter2-hunter2"}}
        await client.create(SECRETS, secret, "default")
        await merge(client, SECRETS.path("default", "db"), {"data": {"user": None, "login": HIDDEN}})
        await client.create(CONFIGMAPS, named("sealed", data={"colour": HIDDEN}), "default")
        event = named("e", regarding={"kind": "Pod", "name": "p", "namespace": "default"}, note=HIDDEN, type="Normal")
        event |= {"reason": "R", "action": "A", "reportingController": "a.test/b", "reportingInstance": "i"}
        event |= {"apiVersion": "events.k8s.io/v1", "kind": "Event", "eventTime": "2026-01-01T00:00:00.000000Z"}
        await client.call("POST", "/apis/events.k8s.io/v1/namespaces/default/events", (), event)
        _, edit, sealed = (await list_changes(client, namespace="default")).items
        assert any(change.event for change in (await list_changes(client, events=True)).items)
    assert list(diff_lines(edit)) == ["- data.user (value not recorded)", "+ data.login (value not recorded)"]
    assert list(diff_lines(sealed)) == ["+ data.colour (value not recorded)"]
    stored = b"".join(path.read_bytes() for path in (tmp_path / "history").iterdir())
    for content in (stored, (await engine.range(RangeRequest(KEY))).kvs[0].value):
        assert b"data.colour" in content
        assert HIDDEN.encode() not in content
        assert b"hunter2" not in content


async def test_a_user_sees_the_changes_of_what_they_may_read(engine, tmp_path):
    async with serving(engine, tmp_path) as server:
        client, vera = alice(server), client_for(server, "vera", ("system:authenticated",))
        await client.create(NAMESPACES, named("shop"))
        for resource, name, space in ((CONFIGMAPS, "own", "shop"), (CONFIGMAPS, "far", "default")):
            await client.create(resource, named(name), space)
        for name in ("granted", "private"):
            await client.create(SECRETS, named(name), "shop")
        about = {"kind": "ConfigMap", "namespace": "shop", "name": "subject"}
        await client.create(CORE_EVENTS, named("e", involvedObject=about, reason="Seen"), "shop")
        await merge(client, CORE_EVENTS.path("shop", "e"), {"count": 2})
        assert await names(vera, events=True) == []
        rules = [
            {"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]},
            {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]},
            {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["granted"], "verbs": ["get"]},
        ]
        await client.create(ROLES, named("reader", rules=rules), "shop")
        binding = named(
            "reader", roleRef={"kind": "Role", "name": "reader"}, subjects=[{"kind": "User", "name": "vera"}]
        )
        await client.create(ROLEBINDINGS, binding, "shop")

        async def sees(*expected):
            assert await names(vera, events=True) == list(expected)

        await eventually(sees, "shop", "own", "granted")
        with pytest.raises(StatusError, match='cannot get resource "secrets"'):
            await list_changes(vera, namespace="shop", kind="Secret", name="private")
        (event,) = (await list_changes(client, name="subject", events=True)).items
        assert event.summary == "configmap/subject:  Seen (2 times)"
        with closing(sqlite3.connect(tmp_path / "history/history.db")) as database, database:
            database.execute("UPDATE records SET time = time - 3600 WHERE name IN ('own', 'shop')")  # earlier ones
        await sees("granted")
        assert "own" in await names(client)
        with pytest.raises(StatusError, match="only by authenticated users"):
            await client_for(server, "system:anonymous").call("GET", PATH)
        for parameter in ("since", "limit"):
            with pytest.raises(StatusError, match=f"{parameter} must be"):
                await client.call("GET", PATH, [(parameter, "soon")])


async def test_the_history_outlives_a_restart_a_full_disk_and_damage(engine, tmp_path, monkeypatch):
    async def create(server, name):
        await alice(server).create(CONFIGMAPS, named(name), "default")

    async def reasons(server):
        return [gap.reason for gap in (await list_changes(alice(server))).gaps]

    async with serving(engine, tmp_path) as server:
        await create(server, "first")
    async with serving(engine, tmp_path) as server:
        with monkeypatch.context() as patch:
            patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
            await create(server, "lost")
            assert await reasons(server) == ["the archive could not be written"]
        await create(server, "second")
        assert (await names(alice(server)), len(await reasons(server))) == (["first", "second"], 1)
    (tmp_path / "history/history.db").write_bytes(b"damaged" * 1000)
    async with serving(engine, tmp_path) as server:
        await create(server, "third")
        assert (await names(alice(server)), await reasons(server)) == (["third"], ["the archive was damaged"])


async def test_a_write_is_recorded_although_its_client_disconnects(engine, tmp_path, monkeypatch):
    committed, answered = asyncio.Event(), asyncio.Event()
    create = ObjectStorage.create

    async def slow_create(*arguments):
        revision = await create(*arguments)
        committed.set()
        await answered.wait()
        return revision

    async with serving(engine, tmp_path) as server:
        monkeypatch.setattr(ObjectStorage, "create", slow_create)
        request = asyncio.create_task(alice(server).create(CONFIGMAPS, named("left"), "default"))
        await committed.wait()
        request.cancel()
        await asyncio.wait([request])
        assert await names(alice(server)) == []
        answered.set()
    async with serving(engine, tmp_path) as server:
        assert await names(alice(server)) == ["left"]
        assert (await list_changes(alice(server))).gaps == []


async def test_a_write_with_an_unknown_outcome_is_a_gap(engine, tmp_path, monkeypatch):
    async def lost(*_):
        raise UnknownOutcomeError("the connection was closed")

    async with serving(engine, tmp_path) as server:
        monkeypatch.setattr(ObjectStorage, "create", lost)
        with pytest.raises(StatusError):
            await alice(server).create(CONFIGMAPS, named("doubtful"), "default")
        gaps = (await list_changes(alice(server))).gaps
    assert {gap.reason for gap in gaps} == {"the store did not say whether it took a write"}


async def test_what_a_kill_leaves_behind_gets_one_gap_around_the_lost_write(engine, tmp_path, monkeypatch):
    monkeypatch.setattr(recorder, "LINGER_SECONDS", 3600)
    async with serving(engine, tmp_path) as server:
        await alice(server).create(CONFIGMAPS, named("kept"), "default")
        await names(alice(server))
        await alice(server).create(CONFIGMAPS, named("lost"), "default")
        shutil.copytree(tmp_path / "history", tmp_path / "killed/history")
        (lost,) = (await list_changes(alice(server), name="lost")).items
    for _ in range(2):
        async with serving(engine, tmp_path / "killed") as server:
            assert await names(alice(server)) == ["kept"]
            (gap,) = (await list_changes(alice(server))).gaps
        assert gap.start < lost.time < gap.end


async def test_a_purge_erases_values_from_the_files_of_every_server(engine, tmp_path, capsys):
    async def has(place, *expected):
        try:
            stored = b"".join(path.read_bytes() for path in (tmp_path / place / "history").iterdir())
        except FileNotFoundError as error:
            raise AssertionError("a transaction ended during the reading") from error
        assert tuple(word for word in (b"swordfish", b"harmless") if word in stored) == expected

    async with (
        serving(engine, tmp_path / "1", shared_store=True) as first,
        serving(engine, tmp_path / "2", shared_store=True),
    ):
        client = alice(first)
        await client.create(CONFIGMAPS, named("web", data={"word": "swordfish"}), "default")
        await client.create(CONFIGMAPS, named("other", data={"word": "harmless"}), "default")
        await eventually(has, "2", b"swordfish", b"harmless")
        with pytest.raises(StatusError, match="cannot deletecollection"):
            await client_for(first, "bob").call("DELETE", PATH)
        with pytest.raises(StatusError, match="takes only"):
            await client.call("DELETE", PATH, [("dryRun", "All")])
        request = ChangesRequest("cm", "web", False, 0, False, False, 100, "text", purge=True)
        assert await print_changes(Session(client, Discovery(client), "default"), request) == 0
        for place in "12":
            await eventually(has, place, b"harmless")
        (record,) = (await list_changes(client, name="web")).items
    assert (record.user, *diff_lines(record)) == ("alice", "+ data.word (value not recorded)")
    assert capsys.readouterr().out == "Records whose values were erased: 1\n"


async def test_a_password_that_an_earlier_release_recorded_is_not_served(engine, tmp_path, monkeypatch):
    data = {"DB_PASSWORD_USER_SERVICE": "swordfish", "word": "harmless"}
    async with serving(engine, tmp_path) as server:
        client = alice(server)
        with monkeypatch.context() as earlier:
            earlier.setattr("sextant._shared.kube.kinds.workloads.diff.is_secret_name", lambda _: False)
            await client.create(CONFIGMAPS, named("web", data=data), "default")
            assert "swordfish" in str(await list_changes(client, name="web"))
        (record,) = (await list_changes(client, name="web")).items
    assert [field.new for field in record.fields] == [None, "harmless"]


async def test_a_flood_fills_only_half_of_the_queue(engine, tmp_path, monkeypatch):
    monkeypatch.setattr(recorder, "MAX_QUEUED_BYTES", 100_000)
    monkeypatch.setattr(recorder, "LINGER_SECONDS", 3600)
    async with serving(engine, tmp_path) as server:
        client = alice(server)
        await client.create(CONFIGMAPS, named("noisy"), "default")
        for number in range(20):
            await merge(client, CONFIGMAPS.path("default", "noisy"), {"data": {"a": f"{number}" * 5000}})
        await client.create(CONFIGMAPS, named("quiet"), "default")
        history = await list_changes(client, namespace="default")
    assert history.items[-1].name == "quiet"
    assert [gap.reason for gap in history.gaps] == ["writes came faster than the archive"]


async def test_servers_of_a_shared_store_have_each_others_changes(engine, tmp_path, monkeypatch):
    # The servers' own APIServices could otherwise be the last batch, which alone survives a compaction.
    monkeypatch.setattr("sextant._systems.kubernetes.apiserver.aggregation.local._DELAY_SECONDS", 3600)

    async def has(server, expected, gaps=0):
        assert await names(alice(server)) == expected
        assert len((await list_changes(alice(server))).gaps) == gaps

    async def write(name):
        await alice(first).create(CONFIGMAPS, named(name), "default")
        await names(alice(first))
        await eventually(is_shared, name)

    async def is_shared(name):
        assert any(f'"{name}"'.encode() in entry.value for entry in (await engine.range(RangeRequest(KEY))).kvs)

    async with serving(engine, tmp_path / "1", shared_store=True) as first:
        await write("before")
        async with serving(engine, tmp_path / "2", shared_store=True) as second:
            await alice(second).create(CONFIGMAPS, named("there"), "default")
            for server in (second, first):
                await eventually(has, server, ["before", "there"])
        await write("compacted")
        await write("latest")
        await engine.compact(int(meta.resource_version(await alice(first).create(LEASES, named("a"), "default"))))
        async with serving(engine, tmp_path / "2", shared_store=True) as second:
            await eventually(has, second, ["before", "there", "latest"], 1)
        await has(first, ["before", "there", "compacted", "latest"])


async def test_the_command_prints_diffs_as_text(engine, tmp_path, capsys):
    async with serving(engine, tmp_path) as server:
        client = alice(server)
        await client.create(CONFIGMAPS, named("web", data={"a": "one\ntwo\n"}), "default")
        await merge(client, CONFIGMAPS.path("default", "web"), {"data": {"a": "one\n\x1b[2J\n", "b": "\u202e"}})
        request = ChangesRequest("cm", "", False, 60, False, False, 1, "text")
        assert await print_changes(Session(client, Discovery(client), "default"), request) == 0
    out, err = capsys.readouterr()
    assert out.partition("Z  ")[2].splitlines() == [
        "alice (editor) changed configmap/web",
        *("    ~ data.a:", "          one", "    -     two", "    +     ^[[2J", "          "),
        '    + data.b: "\\u202e"',
    ]
    assert err == "These are the newest 1; --limit shows more.\n"


async def test_a_server_without_a_history_is_recognized_by_any_user(engine):
    async with serving(engine, None) as server:
        assert await list_changes(alice(server)) is None
        assert await list_changes(client_for(server, "vera", ("system:authenticated",))) is None


async def test_a_label_that_is_changed_through_status_is_recorded(engine, tmp_path):
    async with serving(engine, tmp_path) as server:
        client = alice(server)
        await client.create(NAMESPACES, named("shop"))
        await merge(client, "/api/v1/namespaces/shop/status", {"metadata": {"labels": {"tier": "gold"}}})
        last = (await list_changes(client, kind="Namespace", name="shop")).items[-1]
    assert (last.subresource, [field.path for field in last.fields]) == ("status", ["metadata.labels.tier"])


async def test_binding_a_claim_is_automatic(engine, tmp_path):
    claims = "/api/v1/namespaces/default/persistentvolumeclaims"
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    async with serving(engine, tmp_path) as server:
        binder = client_for(server, "system:serviceaccount:kube-system:persistent-volume-binder", ("system:masters",))
        await alice(server).call("POST", claims, body=named("data", spec=spec))
        await merge(binder, f"{claims}/data", {"spec": {"volumeName": "pvc-1"}})
        changes = (await list_changes(alice(server), kind="PersistentVolumeClaim", automatic=True)).items
    assert [change.automatic for change in changes] == [False, True]


def test_a_disabled_history_is_deleted(tmp_path):
    with closing(archive.Archive(HistoryConfig(tmp_path / "history"), CLOCK.now)) as stored:
        stored.append([change(0, "a")])
    (tmp_path / "history/history.damaged").touch()
    discard_archive(tmp_path / "history.yaml")
    assert list((tmp_path / "history").iterdir()) == []


def change(number, name, user="alice", **more):
    fields = (FieldChange("data.a", "add", new="x" * 400),)
    time = meta.rfc3339_micro(1000 + number)
    return Change(f"{name}/{user}/{number}", time, "update", "ConfigMap", name, user, fields=fields, **more)


def test_noise_pushes_out_only_its_own_kind_and_age_the_rest(tmp_path):
    clock = SimpleNamespace(now=9000)
    with closing(archive.Archive(HistoryConfig(tmp_path, 10_000, 1 << 20), lambda: clock.now)) as stored:

        def kept(**query):
            return len(stored.page(archive.Query(**query), None, 10_000))

        stored.append([change(0, "shared", namespace="shop"), change(0, "other", namespace="shop")])
        stored.append([change(number, "shared", "robot", namespace="shop") for number in range(1, 500)])
        assert 10 < kept(name="shared") < 30
        event = EventSummary("Normal", "Pulled", "", 1)
        stored.append([change(number, f"e{number}", namespace="shop", event=event) for number in range(1500)])
        stored.append([change(number, f"c{number}", namespace="batch") for number in range(1500)])
        assert kept(namespace="shop", until=1001) == 2
        assert (kept(name="c0"), kept(name="c1499")) == (0, 1)
        clock.now = 11_001
        assert kept(until=1001) == 0
        stored.expire()
        clock.now = 9000
        assert kept(until=1001) == 0
    assert (tmp_path / "history.db").stat().st_size <= 1 << 20


def test_a_page_does_not_sort_its_namespace(tmp_path):
    with closing(archive.Archive(HistoryConfig(tmp_path), lambda: 9000)) as stored:
        stored.append([change(number, f"c{number}", namespace="shop") for number in range(1000)])
        steps = []
        stored._connection.set_progress_handler(lambda: steps.append(None), 100)
        assert len(stored.page(archive.Query(namespace="shop", categories=("change", "event")), None, 5)) == 5
    assert len(steps) < 5


def test_an_archive_of_a_later_version_is_left_alone(tmp_path):
    with closing(sqlite3.connect(tmp_path / "history.db")) as database:
        database.execute("PRAGMA user_version = 2")
    before = (tmp_path / "history.db").read_bytes()
    with pytest.raises(archive.ArchiveError, match="format version 2"):
        archive.Archive(HistoryConfig(tmp_path), CLOCK.now).append([change(0, "a")])
    assert (tmp_path / "history.db").read_bytes() == before


def test_settings(tmp_path):
    file = tmp_path / "history.yaml"
    assert read_history_config(file) == HistoryConfig(tmp_path / "history", 7 * 86400, 64 << 20)
    file.write_text("enabled: false")
    assert read_history_config(file) is None
    for text in ("retention: 1s", "retention: week", "max_size_mib: 0", "size: 1"):
        file.write_text(text)
        with pytest.raises(ConfigError, match=r"history\.yaml"):
            read_history_config(file)
