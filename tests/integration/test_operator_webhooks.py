"""An operator's admission and conversion webhooks, in a test's cluster and as its manifests deploy them."""

from contextlib import AsyncExitStack

import pytest
from cryptography import x509
from msgspec import Struct

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.cel import compile_expression
from sextant._shared.kube.apimachinery.cel.types import DYN
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.webhooks import certificates, server
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS
from sextant._shared.kube.client.controller.webhooks.handlers import DeniedError, convert
from sextant._shared.kube.client.controller.webhooks.server import WebhookOptions
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

OLD, NEW = (f"/apis/example.com/{version}/namespaces/default/disks" for version in ("v1", "v2"))


class OldSpec(Struct):
    size: int


class Spec(Struct):
    gigabytes: int


@crd(group="example.com", kind="Disk", storage=False)
class OldDisk(CustomResource[OldSpec, None]):
    pass


@crd(group="example.com", version="v2")
class Disk(CustomResource[Spec, None]):
    pass


def disks():
    app = Operator("disks")

    @app.converter(OldDisk, Disk)
    def upgrade(disk):
        disk["spec"]["gigabytes"] = disk["spec"].pop("size")

    @app.converter(Disk, OldDisk)
    def downgrade(disk):
        disk["spec"]["size"] = disk["spec"].pop("gigabytes")

    @app.mutator(Disk)
    async def label(disk, request):
        disk["metadata"].setdefault("labels", {})["example.com/by"] = request.user

    @app.validator(Disk)
    def limit(disk, _request):
        if 100 // disk["spec"]["gigabytes"] == 0:
            raise DeniedError("too large")

    app.validator(r.SECRETS)(lambda _secret, _request: None)
    return app


def disk(size):
    return {"apiVersion": "example.com/v1", "kind": "Disk", "metadata": {"name": f"d{size}"}, "spec": {"size": size}}


@pytest.mark.cluster(controllers=(), scheduler=False)
def test_webhooks_run_in_the_fixture(cluster):
    operator = cluster.start(disks())
    cluster.apply(disk(5))
    stored = cluster.call("GET", f"{NEW}/d5")
    assert (stored["spec"], stored["metadata"]["labels"]) == ({"gigabytes": 5}, {"example.com/by": "kubernetes-admin"})
    for size, text in ((500, "denied the request: too large"), (0, "ZeroDivisionError")):
        with pytest.raises(StatusError, match=text):
            cluster.apply(disk(size))
    operator.stop()
    assert cluster.call("GET", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations")["items"] == []


async def test_a_local_run_can_be_followed_by_another_and_by_the_manifests(capsys):
    disks().main(["manifests", "--image", "disks:1"])
    definition, *_ = yamlio.load_all(capsys.readouterr().out)
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        for size in (1, 2):
            async with disks().serving(client):
                await client.clock.sleep(0.1)
                assert (await client.call("POST", OLD, body=disk(size)))["spec"] == {"size": size}
            applied = await client.apply(r.CUSTOMRESOURCEDEFINITIONS, definition, field_manager="kubectl")
            assert applied["spec"]["conversion"]["webhook"]["clientConfig"].keys() == {"service"}


async def test_what_a_killed_local_run_leaves_refuses_requests_only_until_it_expires(monkeypatch):
    async def is_renewed():
        return (await client.get(resource, "disks-local"))["metadata"]["annotations"] != past["metadata"]["annotations"]

    async def is_refused():
        try:
            await client.create(r.SECRETS, {"metadata": {"generateName": "s"}}, "default")
        except StatusError:
            return True
        return False

    monkeypatch.setattr(server, "SYNC_SECONDS", 0.05)
    resource = CONFIGURATIONS["ValidatingWebhookConfiguration"]
    past = {"metadata": {"annotations": {"sextant.dev/expires-at": "2020-01-01T00:00:00Z"}}}
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        async with disks().serving(client, webhooks=WebhookOptions(expires=True)):
            await client.patch(resource, "disks-local", past)
            await becomes(is_renewed, True)
            left = await client.get(resource, "disks-local")
        del left["metadata"]["resourceVersion"]
        await client.create(resource, left)
        await becomes(is_refused, True)
        await client.patch(resource, "disks-local", past)
        await becomes(is_refused, False)


@pytest.mark.parametrize("flags", [[], ["--expire-webhooks"]])
def test_webhooks_expire_only_on_request(monkeypatch, flags):
    def serving(*_arguments, webhooks, **_options):
        raise SystemExit(f"expires: {webhooks.expires}")

    config = ClientConfig(server="http://127.0.0.1:1")
    monkeypatch.setattr(
        "sextant._shared.kube.client.controller.command_line.load_client_config", lambda *_, **__: config
    )
    monkeypatch.setattr("sextant._shared.kube.client.controller.command_line.logs.configure", lambda **_: None)
    app = disks()
    monkeypatch.setattr(app, "serving", serving)
    with pytest.raises(SystemExit, match=f"expires: {bool(flags)}"):
        app.main(["run", *flags])


async def test_replicas_share_certificates_with_the_rights_of_the_manifests(capsys):
    disks().main(["manifests", "--image", "disks:1"])
    definition, *others = yamlio.load_all(capsys.readouterr().out)
    hosts, port = ("127.0.0.1", "127.0.0.2"), free_port()
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster, AsyncExitStack() as stack:
        admin, account = cluster.client(), cluster.client("system:serviceaccount:default:disks", ())
        definition["spec"]["conversion"]["webhook"]["clientConfig"]["service"]["port"] = port
        await install_definitions(admin, [definition], "test")
        for obj in others:
            for webhook in obj.get("webhooks", ()):
                webhook["clientConfig"]["service"]["port"] = port
            await admin.create((await Discovery(admin).resource_of(obj)).type, obj)
        for host in hosts:
            serving = disks().serving(account, installs=False, webhooks=WebhookOptions(host, port, "default"))
            await stack.enter_async_context(serving)
        await admin.clock.sleep(0.1)
        for size, host in enumerate(hosts, 1):  # there is no node to route the Service
            spec = {"type": "ExternalName", "externalName": host, "selector": None}
            await admin.patch(r.SERVICES, "disks-webhook", {"spec": spec}, "default")
            assert (await admin.call("POST", OLD, body=disk(size)))["metadata"]["labels"]


def test_a_rotation_serves_only_what_was_trusted_before_and_keeps_trusting_what_was_served():
    data, served = certificates.rotated({}, "a.b.svc", 2e9), set()
    for day in range(0, 1000, 20):
        now = 2e9 + day * 86400
        before, data = data, certificates.rotated(data, "a.b.svc", now)
        assert data["tls.crt"] in certificates.bundle(before)
        assert before["tls.crt"] in certificates.bundle(data)
        assert x509.load_pem_x509_certificate(data["tls.crt"]).not_valid_after_utc.timestamp() > now + 30 * 86400
        served.add(data["tls.crt"])
    assert len(served) > 5


def test_a_converter_that_counts_on_a_field_is_told_of_partial_objects():
    part = {"apiVersion": "example.com/v1", "kind": "Disk", "metadata": {}}
    with pytest.raises(ValueError, match="needs the field 'spec', but server-side apply also has parts"):
        convert(disks()._webhooks.converters, {"objects": [part], "desiredAPIVersion": "example.com/v2"})


def test_a_part_of_an_object_is_returned_with_the_metadata_that_kube_apiserver_demands():
    part = {"apiVersion": "example.com/v1", "kind": "Disk", "spec": {"size": 1}}
    answer = convert(disks()._webhooks.converters, {"objects": [part], "desiredAPIVersion": "example.com/v2"})
    assert answer["convertedObjects"][0]["metadata"] == {}


def test_mistakes_in_versions_are_reported():
    app = Operator("disks")
    app.converter(OldDisk, Disk)(lambda _disk: None)
    with pytest.raises(ValueError, match=r"no converter leads from example\.com/v2 to example\.com/v1"):
        app.manifests()
    with pytest.raises(ValueError, match="operations"):
        app.validator(Disk, operations=["create"])


def test_only_the_operators_own_pods_bypass_its_webhooks_also_when_deleted(capsys):
    app = Operator("guard")
    app.validator(r.PODS, operations=["CREATE", "UPDATE", "DELETE"])(lambda _pod, _request: None)
    app.main(["manifests", "--image", "guard:1"])
    [[webhook]] = (obj["webhooks"] for obj in yamlio.load_all(capsys.readouterr().out) if "webhooks" in obj)
    variables = dict.fromkeys(("object", "oldObject", "request"), DYN)
    condition = compile_expression(webhook["matchConditions"][0]["expression"], variables)

    def is_called(new, old, namespace="default"):
        return condition.evaluate({"object": new, "oldObject": old, "request": {"namespace": namespace}})

    own, other = {"metadata": {"labels": {"app.kubernetes.io/name": "guard"}}}, {"metadata": {}}
    assert not any([is_called(own, None), is_called(own, own), is_called(None, own)])
    assert all([is_called(None, other), is_called(other, own), is_called(None, None), is_called(None, own, "else")])
