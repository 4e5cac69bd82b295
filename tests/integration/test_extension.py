"""The example's extension API server, behind the aggregation layer and mounted in process."""

import runpy
from pathlib import Path

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, SERVICEACCOUNTS, ResourceType
from sextant._shared.kube.client.rest import Selection
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.extension import ApiGroup, ExtensionServer, Mounted, Object
from tests.support.apiservers import bare_cluster, eventually

EXAMPLE = Path(__file__).parents[2] / "examples/03-extension-apiserver/notes_server.py"
NOTES = ResourceType("notes.example.com", "v1", "notes", "Note", namespaced=False)


@pytest.fixture
def group(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTES", str(tmp_path))
    for name in "ab":
        (tmp_path / f"{name}.txt").write_text(f"{name}!\n")
    return runpy.run_path(str(EXAMPLE))["api"]


@pytest.mark.parametrize("is_mounted", [False, True])
async def test_files_are_served_as_a_resource(group, tmp_path, is_mounted):
    async with bare_cluster() as cluster:
        client = cluster.client("zoë")
        async with running({"notes": Mounted(group, cluster.api) if is_mounted else ExtensionServer(group, client)}):
            schemas = (await eventually(client.call, "GET", "/openapi/v3/apis/notes.example.com/v1"))["components"]
            assert schemas["schemas"]["com.example.notes.v1.Note"]["properties"]["text"]["maxLength"] == 1000
            pages = [page async for page in client.list_pages(NOTES, limit=1)]
            assert [[one["text"] for one in page["items"]] for page in pages] == [["a!"], ["b!"]]
            table = await client.call("GET", NOTES.path(), accept="application/json;as=Table;v=v1;g=meta.k8s.io")
            assert table["rows"][0]["cells"][:2] == ["a", "a!"]
            assert (
                await client.request("GET", NOTES.path("", "a", "hello"))
            ).body.decode() == "Hello zoë, a says: a!\n"

            watch = await client.watch(
                NOTES, selection=Selection(resource_version=table["metadata"]["resourceVersion"])
            )
            (tmp_path / "a.txt").unlink()
            assert [event.type for event in await anext(watch.batches())] == ["DELETED"]
            await watch.close()

            made = await client.create(NOTES, {**pages[0]["items"][0], "metadata": {"name": "c", "labels": {"k": "v"}}})
            assert (await client.list(NOTES, selection=Selection(labels="k=v")))["items"] == [made]
            (tmp_path / "c.txt").write_text("changed outside")
            with pytest.raises(StatusError, match="has been modified"):
                await client.update(NOTES, made)
            with pytest.raises(StatusError, match="Too long"):
                await client.patch(NOTES, "c", {"text": "x" * 1001})
            await client.patch(NOTES, "c", {"text": "patched"})
            await client.delete(NOTES, "b")
            assert [file.read_text() for file in tmp_path.iterdir()] == ["patched\n"]

            (tmp_path / "folder.txt").mkdir()
            assert (await client.transport.request("GET", NOTES.path())).status == 503


class Note(Object):
    text: str


async def yielding():
    yield Note(metadata={"name": "a"}, text="b")


async def returning_a_generator():
    return yielding()


@pytest.mark.parametrize("lister", [yielding, returning_a_generator])
async def test_an_async_generator_lists(lister):
    api = ApiGroup(NOTES.group)
    api.resource(Note, namespaced=False)(lister)
    async with bare_cluster() as cluster, running({"notes": Mounted(api, cluster.api)}):
        assert [note["text"] for note in (await cluster.client().list(NOTES))["items"]] == ["b"]


async def test_direct_callers_are_reviewed_by_the_cluster(group):
    async with bare_cluster() as cluster:
        admin = cluster.client()
        await admin.create(SERVICEACCOUNTS, {"metadata": {"name": "a"}}, "default")
        token = (await admin.post_subresource(SERVICEACCOUNTS, "a", "token", {}, "default"))["status"]["token"]
        server = ExtensionServer(group, admin)
        async with running({"notes": server}):
            direct = HttpClient(f"https://127.0.0.1:{server.port}", ClientTLS(insecure=True))
            for path, headers, expected in (
                ("/readyz", {}, 200),
                ("/apis", {"x-remote-user": "a", "x-remote-group": "system:masters"}, 403),
                ("/apis", {"authorization": "Bearer wrong"}, 401),
                ("/apis", {"authorization": f"Bearer {token}"}, 200),
                (NOTES.path(), {"authorization": f"Bearer {token}"}, 403),
            ):
                assert (await direct.request("GET", path, headers=headers.items())).status == expected
            await direct.close()


async def configure(client, plural, **fields):
    resource = ResourceType("admissionregistration.k8s.io", "v1", plural, "", namespaced=False)
    await client.create(resource, {"metadata": {"name": "notes"}, **fields})


@pytest.mark.parametrize("is_mounted", [False, True])
async def test_the_clusters_policies_and_webhooks_apply(group, tmp_path, is_mounted, monkeypatch):
    rule = {"apiGroups": [NOTES.group], "apiVersions": ["*"], "resources": ["notes"]}
    policy = {
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConstraints": {"resourceRules": [rule | {"operations": ["UPDATE"]}]},
        "validations": [{"expression": "object.text != params.data.banned", "message": "be polite"}],
    }
    reference = {"name": "words", "namespace": "default", "parameterNotFoundAction": "Deny"}
    binding = {"policyName": "notes", "validationActions": ["Deny"], "paramRef": reference}
    webhook = {
        "name": "notes.example.com",
        "rules": [rule | {"operations": ["DELETE"]}],
        "clientConfig": {"service": {"namespace": "default", "name": "guard"}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }

    async def unreachable(*_arguments):
        raise TransportError("no route", sent=False)

    async def forbidden(*_arguments):
        raise StatusError({"code": 403, "message": "forbidden"})

    async with bare_cluster() as cluster:
        client = cluster.client()
        await client.create(CONFIGMAPS, {"metadata": {"name": "words"}, "data": {"banned": "rude"}}, "default")
        await configure(client, "validatingadmissionpolicies", spec=policy)
        await configure(client, "validatingadmissionpolicybindings", spec=binding)
        await configure(client, "validatingwebhookconfigurations", webhooks=[webhook])
        async with running({"notes": Mounted(group, cluster.api) if is_mounted else ExtensionServer(group, client)}):
            await eventually(client.patch, NOTES, "a", {"text": "kind"})
            with pytest.raises(StatusError, match="be polite"):
                await client.patch(NOTES, "a", {"text": "rude"})
            with pytest.raises(StatusError, match=r'failed calling webhook.*service "guard" not found'):
                await client.delete(NOTES, "a")
            if not is_mounted:
                monkeypatch.setattr(type(client), "list", unreachable)
                with pytest.raises(StatusError, match="cannot read the admission"):
                    await client.patch(NOTES, "a", {"text": "unchecked"})
                monkeypatch.setattr(type(client), "list", forbidden)
                with pytest.raises(StatusError, match="needs a ClusterRole"):
                    await client.patch(NOTES, "a", {"text": "unchecked"})
    assert (tmp_path / "a.txt").read_text() == "kind\n"
