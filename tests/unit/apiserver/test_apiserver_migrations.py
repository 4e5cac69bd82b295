"""An API server migrates the objects of earlier releases when it opens their store."""

import base64
import contextlib

import msgspec
import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, StoreError, TxnRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import ControlPlaneFeatures
from sextant._systems.kubernetes.apiserver.migrations import steps
from sextant._systems.kubernetes.apiserver.migrations.steps import SETTLED_STEPS, STAMP
from sextant._systems.kubernetes.apiserver.persistence.ciphers import EncryptionConfig
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode
from sextant._systems.kubernetes.apiserver.persistence.encryption import EncryptedBackend
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

MARKS = {"labels": {"sextant.dev/facade-of": "db"}, "annotations": {"sextant.dev/facade.v1": "c454addfd0ac965b"}}
LEASE = b"/registry/leases/default/a"


@pytest.fixture
async def engine(tmp_path):
    engine = local_engine(tmp_path, SystemClock())
    async with running({"store": engine}):
        yield engine


@contextlib.asynccontextmanager
async def serving(engine, **config):
    features = ControlPlaneFeatures()
    async with running({"api": ApiServer(engine, ApiServerConfig(**config), extensions=[features])}):
        yield
    await features.close()


async def start(engine, **config):
    async with serving(engine, **config):
        pass


async def put(engine, path, api_version, kind, metadata=None, lease=0, **fields):
    name = path.rpartition("/")[2]
    place = {"namespace": "default"} if "/default/" in path else {}
    obj = {
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {"name": name, "uid": path, **place, **(metadata or {})},
    }
    await engine.txn(TxnRequest(success=(PutRequest(f"/registry/{path}".encode(), encode(obj | fields), lease),)))


async def get(engine, key):
    found = (await engine.range(RangeRequest(key if isinstance(key, bytes) else f"/registry/{key}".encode()))).kvs
    return orjson.loads(found[0].value) if found else None


async def put_workload(engine, path, scheduler="sextant-docker", **metadata):
    api_version, kind = ("batch/v1", "Job") if path.startswith("jobs") else ("apps/v1", "Deployment")
    spec = {"paused": True, "template": {"spec": {"schedulerName": scheduler}}}
    await put(engine, path, api_version, kind, MARKS | metadata, spec=spec)


async def put_service(engine, name, manager, marks=MARKS):
    managers = [{"manager": manager, "operation": "Update", "fieldsV1": {"f:spec": {"f:ports": {}}}}]
    spec = {"type": "ClusterIP", "clusterIP": "None", "ports": [{"port": 80}]}
    await put(engine, f"services/specs/default/{name}", "v1", "Service", marks | {"managedFields": managers}, spec=spec)


async def put_lease(engine, lease=0):
    spec = {"renewTime": "2026-01-01T00:00:00Z"}
    await put(engine, "leases/default/a", "coordination.k8s.io/v1", "Lease", lease=lease, spec=spec)


async def is_lease_mended(engine):
    return (await get(engine, LEASE))["spec"]["renewTime"] == "2026-01-01T00:00:00.000000Z"


async def test_facades_go_also_after_a_rollback_has_made_them_again(engine):
    paths = ["deployments/default/db", "jobs/default/seed", "services/specs/default/db-port-80"]
    paths += ["services/endpoints/default/db-port-80", "clusterroles/system:controller:compose-facade-controller"]
    for _ in range(2):
        await put_workload(engine, paths[0])
        await put_workload(engine, paths[1])
        await put_service(engine, "db-port-80", "kube-controller-manager")
        await put(engine, paths[3], "v1", "Endpoints", MARKS)
        await put(engine, paths[4], "rbac.authorization.k8s.io/v1", "ClusterRole")
        await start(engine)
        assert [await get(engine, path) for path in paths] == [None] * len(paths)


async def test_a_users_objects_stay_although_they_were_copied_from_facades(engine):
    await put_workload(engine, "deployments/default/copy", scheduler="default-scheduler")
    await put_service(engine, "db-port-80", "kubectl-client-side-apply")
    await put_service(engine, "db", "sextant-compose", marks={})
    paths = ["deployments/default/copy", "services/specs/default/db-port-80", "services/specs/default/db"]
    before = [await get(engine, path) for path in paths]
    await start(engine)
    assert [await get(engine, path) for path in paths] == before


async def test_nothing_is_left_for_the_garbage_collector_to_delete_after_a_facade(engine):
    facade, other = {"uid": "deployments/default/db"}, {"uid": "other"}
    await put_workload(engine, facade["uid"], finalizers=["foregroundDeletion"])
    claim = "persistentvolumeclaims/default/data"
    await put(engine, claim, "v1", "PersistentVolumeClaim", {"ownerReferences": [facade]}, spec={})
    await put(engine, "example.com/widgets/default/w", "example.com/v1", "Widget", {"ownerReferences": [facade, other]})
    await start(engine)
    assert await get(engine, facade["uid"]) is None
    assert "ownerReferences" not in (await get(engine, claim))["metadata"]
    assert (await get(engine, "example.com/widgets/default/w"))["metadata"]["ownerReferences"] == [other]


async def test_a_facade_awaits_the_finalizer_of_another_controller(engine):
    await put_workload(engine, "deployments/default/db", finalizers=["example.com/backup"])
    await start(engine)
    metadata = (await get(engine, "deployments/default/db"))["metadata"]
    assert (metadata["finalizers"], "deletionTimestamp" in metadata) == (["example.com/backup"], True)


async def test_a_settled_step_runs_until_the_store_is_stamped_and_keeps_a_lease(engine):
    await start(engine)
    lease = await engine.lease_grant(600)
    await put_lease(engine, lease.id)
    await start(engine)
    assert not await is_lease_mended(engine)
    await engine.delete_range(DeleteRangeRequest(STAMP))
    await start(engine)
    assert await is_lease_mended(engine)
    assert (await engine.range(RangeRequest(LEASE))).kvs[0].lease == lease.id


async def test_the_stamp_of_a_later_release_is_lowered(engine):
    await engine.put(PutRequest(STAMP, b'{"steps": 99, "later": true}'))
    await start(engine)
    assert await get(engine, STAMP) == {"steps": len(SETTLED_STEPS)}


async def test_an_encrypted_object_is_migrated_once_its_key_is_configured(engine):
    provider = {"aesgcm": {"keys": [{"name": "a", "secret": base64.b64encode(b"k" * 32).decode()}]}}
    document = {"resources": [{"resources": ["leases.coordination.k8s.io"], "providers": [provider]}]}
    header = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    encryption = msgspec.convert(header | document, EncryptionConfig)
    encrypted = EncryptedBackend(engine, encryption.ciphers_of("coordination.k8s.io", "leases"))
    await put_lease(encrypted)
    await start(engine)
    assert await get(engine, STAMP) is None
    await start(engine, encryption=encryption)
    assert await is_lease_mended(encrypted)
    assert (await engine.range(RangeRequest(LEASE))).kvs[0].value.startswith(b"k8s:enc:aesgcm")


async def test_a_server_starts_on_a_store_that_rejects_writes_and_migrates_later(engine, monkeypatch):
    async def reject(_request):
        raise StoreError("database space exceeded")

    await start(engine)
    await engine.delete_range(DeleteRangeRequest(STAMP))
    await put_lease(engine)
    monkeypatch.setattr(steps, "RETRY_SECONDS", 0.01)
    with monkeypatch.context() as full:
        full.setattr(engine, "txn", reject)
        async with serving(engine):
            assert not await is_lease_mended(engine)
            full.undo()
            await becomes(lambda: is_lease_mended(engine))


@pytest.mark.parametrize(("stored", "allows"), [({}, True), ({"allowVolumeExpansion": False}, False)])
async def test_claims_of_the_default_class_may_grow_unless_the_user_said_no(engine, stored, allows):
    path = "storageclasses/standard"
    await put(engine, path, "storage.k8s.io/v1", "StorageClass", provisioner="sextant.dev/local", **stored)
    await start(engine)
    assert (await get(engine, path))["allowVolumeExpansion"] is allows


async def test_the_mistyped_values_of_a_nested_schema_are_dropped(engine):
    def spec(**keywords):
        tags = {"type": "array", "default": [{"required": True}], "items": {"type": "string", **keywords}}
        schema = {"openAPIV3Schema": {"type": "object", "properties": {"tags": tags}}}
        versions = [{"name": "v1", "served": False, "storage": True, "schema": schema}]
        names = {"kind": "Widget", "plural": "widgets", "singular": "widget", "listKind": "WidgetList"}
        return {"group": "example.com", "names": names, "scope": "Cluster", "versions": versions}

    path = "apiextensions.k8s.io/customresourcedefinitions/widgets.example.com"
    stored = spec(required=True, nullable="true", maxLength="1", minLength=1)
    await put(engine, path, "apiextensions.k8s.io/v1", "CustomResourceDefinition", spec=stored)
    await start(engine)
    assert (await get(engine, path))["spec"] == spec(nullable=True, minLength=1)
