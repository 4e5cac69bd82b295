"""The replicas of a chart publish and withdraw CRD versions and webhooks, with the rights that the chart grants."""

from contextlib import asynccontextmanager

import pytest
from msgspec import Struct

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller import staging, withdrawal
from sextant._shared.kube.client.controller.webhooks import certificates, configuration
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS
from sextant._shared.kube.client.controller.webhooks.server import WebhookOptions
from sextant._shared.kube.client.controller.withdrawal import UnknownStoredVersionError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.shipping.objects import objects_of
from sextant._shared.kube.client.shipping.program import Settings
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from sextant.client.controller import CustomResource, DeniedError, Operator, crd
from tests.support.disks_operator.app import Disk, OldDisk, OldSpec, Status, add_second_release, release
from tests.support.disks_operator.writer import NEW, OLD
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

VALIDATING = CONFIGURATIONS["ValidatingWebhookConfiguration"]
FIRST = ("v1", {"limit", "round-up"})
SECOND = ("v1 v2", {"limit", "round-up", "no-zero", "stamp"})


class Rollouts:
    """Plays Helm, the Deployment's controller and the Service. Each release's replica has an address of its own."""

    def __init__(self, cluster, port):
        self.admin = cluster.client()
        self._account = cluster.client("system:serviceaccount:default:disks", ())
        self._port = port
        self.releases = {number: release(number) for number in range(3)}

    async def apply(self, number, *, cert_manager=False):
        settings = Settings("disks", is_packaged=True, cert_manager=cert_manager)
        for obj in objects_of(self.releases[number]._blueprint().program(settings), settings):
            if obj["kind"] not in ("Service", "Issuer", "Certificate"):
                resource = (await Discovery(self.admin).resource_of(obj)).type
                await self.admin.apply(resource, obj, field_manager="helm")
        labels = {"app.kubernetes.io/name": "disks", "pod-template-hash": f"r{number}"}
        spec = {"serviceAccountName": "disks", "containers": [{"name": "operator", "image": "disks"}]}
        await self.admin.create(r.PODS, {"metadata": {"name": f"r{number}", "labels": labels}, "spec": spec}, "default")
        await self.admin.clock.sleep(0.1)

    def replica(self, number, **options):
        options = WebhookOptions(f"127.0.0.{number + 1}", self._port, "default", revision=f"r{number}", **options)
        return self.releases[number].serving(self._account, installs=False, webhooks=options)

    @asynccontextmanager
    async def started(self, number):
        await self.apply(number)
        async with self.replica(number) as stage:
            yield stage

    async def route_to(self, number):
        spec = {"type": "ExternalName", "externalName": f"127.0.0.{number + 1}"}
        service = {"metadata": {"name": "disks-webhook", "namespace": "default"}, "spec": spec}
        await self.admin.apply(r.SERVICES, service, field_manager="test")
        await self.admin.clock.sleep(0.1)

    async def remove_pod(self, number):
        await self.admin.delete(r.PODS, f"r{number}", "default")

    async def live(self):
        definition = await self.admin.get(r.CUSTOMRESOURCEDEFINITIONS, "disks.example.com")
        found = [await find(self.admin, resource, "disks") for resource in CONFIGURATIONS.values()]
        names = {entry["name"].partition(".")[0] for one in filter(None, found) for entry in one["webhooks"]}
        return " ".join(sorted(version["name"] for version in definition["spec"]["versions"])), names

    async def assert_checked(self):
        assert (await self.admin.create(OLD, disk(size=3), "default"))["spec"] == {"size": 4}
        with pytest.raises(StatusError, match="too large"):
            await self.admin.create(OLD, disk(size=500), "default")


def disk(**spec):
    return {"metadata": {"generateName": "d"}, "spec": spec}


@pytest.fixture
async def rollouts(monkeypatch):
    def at_port(target, path):
        found = at(target, path)
        return found | {"service": found["service"] | {"port": port}}

    port, at = free_port(), configuration._at
    monkeypatch.setattr(configuration, "_at", at_port)
    monkeypatch.setattr(staging, "WAITING_SECONDS", 0.05)
    monkeypatch.setattr(withdrawal, "SETTLE_SECONDS", 0.05)
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        yield Rollouts(cluster, port)


async def test_what_is_new_waits_for_the_old_pods_and_fails_no_write_when_they_return(rollouts):
    async with rollouts.started(1), rollouts.started(2) as second:
        for number in (1, 2):
            await rollouts.route_to(number)
            await rollouts.assert_checked()
        assert (await rollouts.live(), second.is_defined.is_set()) == (FIRST, False)

        await rollouts.remove_pod(1)
        await second.is_defined.wait()
        assert await rollouts.live() == SECOND
        await rollouts.assert_checked()
        name = (await rollouts.admin.create(NEW, disk(gigabytes=2), "default"))["metadata"]["name"]
    async with rollouts.replica(2), rollouts.started(1):
        assert await rollouts.live() == ("v1", SECOND[1])
        for number in (2, 1):
            await rollouts.route_to(number)
            await rollouts.assert_checked()
        await rollouts.admin.create(OLD, disk(size=0), "default")
        await rollouts.admin.create(r.CONFIGMAPS, {"metadata": {"name": "c", "labels": {"disks": ""}}}, "default")
        await rollouts.remove_pod(2)
        await becomes(rollouts.live, FIRST)
        managers = (await rollouts.admin.get(OLD, name, "default"))["metadata"]["managedFields"]
        assert {entry["apiVersion"] for entry in managers} == {"example.com/v1"}


async def test_a_version_is_also_withdrawn_from_an_object_that_a_webhook_would_refuse(rollouts):
    async with rollouts.started(0):
        name = (await rollouts.admin.create(OLD, disk(size=500), "default"))["metadata"]["name"]
    await rollouts.remove_pod(0)
    await rollouts.route_to(2)
    async with rollouts.started(2):
        await rollouts.admin.patch(NEW, name, {"status": {"release": 2}}, "default", subresource="status")
        with pytest.raises(StatusError, match="too large"):
            await rollouts.admin.patch(OLD, name, {"metadata": {"managedFields": [{}]}}, "default")
        async with rollouts.started(1):
            managers = (await rollouts.admin.get(OLD, name, "default"))["metadata"]["managedFields"]
    assert {entry["apiVersion"] for entry in managers} == {"example.com/v1"}


async def test_a_rollout_without_a_running_pod_changes_nothing_and_an_old_replica_may_restart(rollouts):
    async with rollouts.started(1):
        await rollouts.apply(2)
    async with rollouts.replica(1) as restarted:
        assert (await rollouts.live(), restarted.is_defined.is_set()) == (FIRST, True)


async def test_a_release_that_cannot_read_what_is_stored_does_not_start_and_withdraws_nothing(rollouts):
    async with rollouts.started(2):
        stored = {"status": {"storedVersions": ["v1", "v2"]}}
        await rollouts.admin.patch(r.CUSTOMRESOURCEDEFINITIONS, "disks.example.com", stored, subresource="status")
        with pytest.raises(UnknownStoredVersionError, match="stored as v2"):
            async with rollouts.started(0):
                pass
        assert await rollouts.live() == SECOND


@pytest.mark.parametrize("number", [1, 2])
async def test_a_validator_of_another_release_is_answered_by_all_for_its_kind(rollouts, number):
    async with rollouts.started(1):
        live = await rollouts.admin.get(VALIDATING, "disks")
    live["webhooks"][0]["name"] = "limit-0.disks.sextant.dev"
    live["webhooks"][0]["clientConfig"]["service"]["path"] = "/admit/limit-0"
    await rollouts.admin.update(VALIDATING, live)
    await rollouts.remove_pod(1)
    await rollouts.apply(0)
    await rollouts.route_to(number)
    async with rollouts.started(number):
        await rollouts.assert_checked()
        await rollouts.remove_pod(0)
        await becomes(rollouts.live, FIRST if number == 1 else SECOND)


async def test_the_certificate_may_come_from_a_folder(rollouts, tmp_path):
    certificate, key = certificates.issue("disks-webhook.default.svc", rollouts.admin.clock.now())
    for name, data in {"tls.crt": certificate, "ca.crt": certificate, "tls.key": key}.items():
        (tmp_path / name).write_bytes(data)
    await rollouts.apply(2, cert_manager=True)
    await rollouts.route_to(2)
    async with rollouts.replica(2, certificate_directory=tmp_path):
        await rollouts.assert_checked()


def with_validators(app, kind, *names):
    """Add validators that refuse a large disk, or only allow it if their name ends in "lax"."""
    for name in names:

        async def check(disk, _request, name=name):
            if max(disk["spec"].values()) > 100 and not name.endswith("lax"):
                raise DeniedError("too large")

        check.__name__ = name
        app.validator(kind)(check)
    return app


async def assert_limited(rollouts, resource=OLD, field="size"):
    await rollouts.admin.create(resource, disk(**{field: 4}), "default")
    with pytest.raises(StatusError, match="too large"):
        await rollouts.admin.create(resource, disk(**{field: 500}), "default")


async def test_a_replica_that_starts_and_crashes_leaves_the_old_validators_in_force(rollouts):
    rollouts.releases[1] = with_validators(release(0), OldDisk, "limit", "lax")
    rollouts.releases[2] = with_validators(release(0), OldDisk, "lax")
    await rollouts.route_to(1)
    async with rollouts.started(1):
        async with rollouts.started(2):
            pass
        await assert_limited(rollouts)


async def test_validators_that_are_replaced_in_a_new_version_check_every_write(rollouts):
    add_second_release(app := release(0))
    rollouts.releases[2] = with_validators(app, Disk, "maximum")
    async with rollouts.started(1):
        async with rollouts.started(2):
            pass
        async with rollouts.replica(2):  # the second replica finds what the first has left
            for number in (1, 2):
                await rollouts.route_to(number)
                await assert_limited(rollouts)


async def test_a_validator_that_moves_to_a_new_version_without_converters_lets_nothing_through(rollouts):
    @crd(group="example.com", kind="Disk", version="v2", storage=False)
    class Twin(CustomResource[OldSpec, Status]): ...

    rollouts.releases[2] = with_validators(release(0), Twin, "limit")
    async with rollouts.started(1), rollouts.started(2):
        await rollouts.route_to(1)
        await assert_limited(rollouts)
        await rollouts.route_to(2)
        with pytest.raises(StatusError, match="failed calling webhook"):
            await rollouts.admin.create(OLD, disk(size=500), "default")


async def test_a_validator_of_a_version_that_is_not_served_checks_the_others(rollouts):
    @crd(group="example.com", kind="Disk", served=False, storage=False)
    class Retired(CustomResource[OldSpec, Status]): ...

    @crd(group="example.com", kind="Disk", version="v2")
    class Current(CustomResource[OldSpec, Status]): ...

    rollouts.releases[1] = app = with_validators(Operator("disks"), Retired, "limit")
    app.reconciler(Current)(lambda _disk, _ctx: None)
    await rollouts.route_to(1)
    async with rollouts.started(1):
        await assert_limited(rollouts, NEW)


async def test_a_rollback_keeps_the_values_of_fields_that_its_release_does_not_know(rollouts):
    class Encrypted(Struct):
        size: int
        key: str
        cipher: str = "aes"

    @crd(group="example.com", kind="Disk")
    class EncryptedDisk(CustomResource[Encrypted, Status]): ...

    rollouts.releases[1] = Operator("disks")
    rollouts.releases[1].reconciler(EncryptedDisk)(lambda _disk, _ctx: None)
    async with rollouts.started(1):
        name = (await rollouts.admin.create(OLD, disk(size=2, key="k"), "default"))["metadata"]["name"]
    await rollouts.remove_pod(1)
    async with rollouts.started(0):
        written = await rollouts.admin.patch(OLD, name, {"status": {"release": 0}}, "default", subresource="status")
        assert written["spec"] == {"size": 2, "key": "k", "cipher": "aes"}
        assert (await rollouts.admin.create(OLD, disk(size=2), "default"))["spec"] == {"size": 2}


@pytest.mark.parametrize("count", [1, 2])
async def test_a_mutator_of_another_release_is_answered_by_its_one_successor_or_fails(rollouts, count):
    rollouts.releases[2] = app = release(0)
    for _ in range(count):
        app.mutator(OldDisk)(lambda disk, _request: disk["spec"].update(size=7))
    await rollouts.route_to(2)
    async with rollouts.started(1), rollouts.started(2):
        if count == 1:
            assert (await rollouts.admin.create(OLD, disk(size=3), "default"))["spec"] == {"size": 7}
        else:
            with pytest.raises(StatusError, match="failed calling webhook"):
                await rollouts.admin.create(OLD, disk(size=3), "default")


async def test_a_new_field_is_stored_once_a_new_replica_is_ready_and_old_clients_need_not_give_it(rollouts):
    class Encrypted(Struct):
        size: int
        key: str
        cipher: str = "aes"

    @crd(group="example.com", kind="Disk")
    class EncryptedDisk(CustomResource[Encrypted, Status]): ...

    async def stored(**spec):
        return (await rollouts.admin.create(OLD, disk(**spec), "default"))["spec"]

    rollouts.releases[1] = Operator("disks")
    rollouts.releases[1].reconciler(EncryptedDisk)(lambda _disk, _ctx: None)
    async with rollouts.started(0), rollouts.started(1) as new:
        assert await stored(size=2, key="k", cipher="des") == {"size": 2, "key": "k", "cipher": "des"}
        assert await stored(size=2) == {"size": 2}
        async with rollouts.replica(0) as restarted:
            assert (restarted.is_defined.is_set(), new.is_defined.is_set()) == (True, False)
        await rollouts.remove_pod(0)
        await new.is_defined.wait()
        assert await stored(size=2, key="k") == {"size": 2, "key": "k", "cipher": "aes"}
