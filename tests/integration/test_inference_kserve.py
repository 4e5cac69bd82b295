"""InferenceServices on a real API server."""

import json
import shutil
import zipfile
from collections import Counter
from urllib.parse import unquote

import msgspec
import pytest

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.kserve.archives import unpack
from sextant._cluster.addons.inference.kserve.kind import InferenceService, Predictor
from sextant._cluster.addons.inference.kserve.storage import Storage
from sextant._cluster.confinement.objects import model_paths
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.controller.custom import definition_of
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.resources import CORE_EVENTS, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow
from tests.support.onnxmodels import factor_of, put, serving, times
from tests.support.waits import becomes

SERVICES = definition_of(InferenceService).resource
OPTIONS = ClusterOptions(controllers=(), scheduler=False, listen=True)


async def load_model(uri, client=None):
    return (await Storage(client, "default", "", None, None).load(uri)).model


async def settle(client, uri, ready="True", **more):
    predictor = {
        "model": {"modelFormat": {"name": "onnx"}, "storageUri": uri, "runtimeVersion": "23.05-py3"},
        "minReplicas": 1,
        **more,
    }
    wanted = {
        "apiVersion": SERVICES.api_version,
        "kind": SERVICES.kind,
        "metadata": {"name": "m", "namespace": "default"},
        "spec": {"predictor": predictor},
    }
    generation = (await client.apply(SERVICES, wanted, field_manager="test"))["metadata"]["generation"]

    async def conditions():
        status = (await client.get(SERVICES, "m", "default")).get("status", {})
        readiness = (one for one in status.get("conditions", ()) if one["type"] == "Ready")
        return [(status["observedGeneration"], one["status"]) for one in readiness]

    await becomes(conditions, [(generation, ready)])


async def split(server):
    return Counter([await factor_of(server, "m") for _ in range(10)])


async def test_a_canary_survives_a_bad_revision_and_a_restart_and_is_promoted(tmp_path):
    async def download(request):
        return {"/new": Response(302, [("location", "/3")]), "/3": Response(body=times(3))}.get(
            request.path, Response(404)
        )

    site = HttpServer(download, [TCPListener()])
    async with Cluster(OPTIONS) as cluster, running({"site": site}):
        client, url = cluster.client(), f"http://127.0.0.1:{site.addresses[0][1]}"
        await allow(client, tmp_path, url.removeprefix("http://"))
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await settle(
                client, put(tmp_path / "first model/any.onnx", times(2)).parent.as_uri(), canaryTrafficPercent=20
            )
            assert await split(server) == {2: 10}
            await settle(client, f"{url}/new", canaryTrafficPercent=20)
            await settle(client, f"{url}/missing", "False")
            assert await split(server) == {2: 8, 3: 2}
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await becomes(lambda: split(server), {2: 8, 3: 2})
            await settle(client, f"{url}/new")
            assert await split(server) == {3: 10}
            await client.delete(SERVICES, "m", "default")
            await becomes(lambda: factor_of(server, "m"), 404)


async def test_the_rolled_out_version_is_served_after_a_restart_though_its_canary_is_gone(tmp_path):
    stable, canary = put(tmp_path / "a/m.onnx", times(2)), put(tmp_path / "b/m.onnx", times(3))
    async with Cluster(OPTIONS) as cluster:
        await allow(client := cluster.client(), tmp_path)
        async with serving(kubeconfig=str(cluster.kubeconfig)):
            await settle(client, stable.as_uri())
            await settle(client, canary.as_uri(), canaryTrafficPercent=20)
        canary.unlink()
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await settle(client, canary.as_uri(), "False", canaryTrafficPercent=20)
            assert await split(server) == {2: 10}


def definition_with_kserves_status():
    """Return a CRD whose status, like that of KServe's full CRD, keeps unknown fields except in conditions."""

    def record(*texts, **others):
        return {"type": "object", "properties": {**{name: {"type": "string"} for name in texts}, **others}}

    status = record(
        "url",
        address=record("url"),
        conditions={"type": "array", "items": record("type", "status", "reason", "message", "lastTransitionTime")},
        observedGeneration={"type": "integer"},
    )
    status["x-kubernetes-preserve-unknown-fields"] = True
    manifest = definition_of(InferenceService).manifest()
    manifest["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"] = status
    return manifest


async def test_a_canary_survives_a_restart_with_kserves_full_crd(tmp_path):
    stable, canary = put(tmp_path / "a/m.onnx", times(2)), put(tmp_path / "b/m.onnx", times(3))
    async with Cluster(OPTIONS) as cluster:
        await allow(client := cluster.client(), tmp_path)
        await install_definitions(client, [definition_with_kserves_status()], "helm")
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await settle(client, stable.as_uri())
            await settle(client, canary.as_uri(), canaryTrafficPercent=20)
            assert await split(server) == {2: 8, 3: 2}
            await settle(client, (tmp_path / "missing").as_uri(), "False")
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await becomes(lambda: split(server), {2: 8, 3: 2})
            await settle(client, canary.as_uri())
            assert await split(server) == {3: 10}


async def bind_claim(client, source, annotations=None):
    """Create the volume v with ``source``, and the claim c that is bound to it."""
    modes, size = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}, {"storage": "1Mi"}
    volume = {**modes, **source, "capacity": size, "claimRef": {"namespace": "default", "name": "c"}}
    await client.create(PERSISTENTVOLUMES, {"metadata": {"name": "v", "annotations": annotations}, "spec": volume})
    spec = {**modes, "volumeName": "v", "resources": {"requests": size}}
    claim = await client.create(PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": spec}, "default")
    await client.update_status(PERSISTENTVOLUMECLAIMS, {**claim, "status": {"phase": "Bound"}})


async def test_a_restored_cluster_serves_its_own_copy_of_a_volume(tmp_path):
    original, restored = tmp_path / "original/node/volumes", tmp_path / "restored/node/volumes"
    put(original / "v/m.onnx", times(2))
    put(restored / "v/m.onnx", times(3))
    terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]
    source = {"local": {"path": str(original / "v")}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}
    async with (
        Cluster(OPTIONS) as cluster,
        serving(kubeconfig=str(cluster.kubeconfig), volumes_directory=str(restored)) as server,
    ):
        client = cluster.client()
        await bind_claim(client, source, {"pv.kubernetes.io/provisioned-by": "sextant.dev/local"})
        await settle(client, "pvc://c/m.onnx")
        assert await factor_of(server, "m") == 3
        assert await model_paths(client, restored) == [restored / "v"]


async def test_a_claim_gives_its_own_files_only(tmp_path):
    put(tmp_path / "volume/m/1/model.onnx", times(2))
    (tmp_path / "volume/link.onnx").symlink_to(put(tmp_path / "secret.onnx", times(3)))
    async with Cluster(OPTIONS) as cluster:
        client = cluster.client()
        await bind_claim(client, {"hostPath": {"path": str(tmp_path / "volume")}})
        assert list((await load_model("pvc://c/m", client)).inputs) == ["x"]
        for path in ("link.onnx", "../secret.onnx"):
            with pytest.raises(InferenceError, match="leads out of its volume"):
                await load_model(f"pvc://c/{path}", client)


@pytest.mark.parametrize("form", ["folder", "zip", "gztar"])
async def test_a_repository_of_one_model_is_a_model(tmp_path, form):
    put(tmp_path / "models/m/1/model.onnx", b"outdated")
    put(tmp_path / "models/m/2/model.onnx", times(2))
    uri = (
        (tmp_path / "models").as_uri()
        if form == "folder"
        else shutil.make_archive(str(tmp_path / "a"), form, tmp_path, "models")
    )
    assert list((await load_model(uri)).inputs) == ["x"]


@pytest.mark.parametrize(("name", "cause"), [("../m", "leads out"), ("m", "more than 9 bytes")])
def test_an_archive_stays_within_its_folder_and_its_limit(tmp_path, name, cause):
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
        archive.writestr(name, bytes(10))
    with pytest.raises(InferenceError, match=cause):
        unpack((tmp_path / "a.zip").read_bytes(), tmp_path / "folder", 9)


async def test_a_public_bucket(monkeypatch):
    objects = {"a/m/": b"", "a/m/1/model.onnx": b"old", "a/m/2/model.onnx": times(2), "ab/x": b"", "c/../x": b""}

    async def bucket(request):
        if request.path != "/storage/v1/b/models/o":
            return Response(200, [], objects[unquote(request.path.partition("/o/")[2])])
        items = [{"name": name} for name in objects if name.startswith(request.query()["prefix"][0])]
        return Response(200, [], json.dumps({"items": items}).encode())

    site = HttpServer(bucket, [TCPListener()])
    async with running({"site": site}):
        monkeypatch.setenv("STORAGE_EMULATOR_HOST", f"http://127.0.0.1:{site.addresses[0][1]}")
        for path in ("a", "a/m/", "a/m/2/model.onnx"):
            assert list((await load_model(f"gs://models/{path}")).inputs) == ["x"]
        for path, cause in {"c": "leads out", "d": "no model found"}.items():
            with pytest.raises(InferenceError, match=cause):
                await load_model(f"gs://models/{path}")


async def test_a_model_is_withdrawn_also_when_another_has_removed_the_finalizer(tmp_path):
    async with Cluster(OPTIONS) as cluster:
        await allow(client := cluster.client(), tmp_path)
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            uri = put(tmp_path / "m/model.onnx", times(2)).as_uri()
            await settle(client, uri)
            await client.patch(SERVICES, "m", {"metadata": {"finalizers": None}}, "default")
            await client.delete(SERVICES, "m", "default")
            await becomes(lambda: factor_of(server, "m"), 404)


def test_every_field_without_effect_is_named():
    model = {"storageUri": "file:///m", "runtime": "triton", "ports": [{}], "resources": {"limits": {"cpu": "1"}}}
    given = {"onnx": model, "minReplicas": 0, "timeout": 5, "nodeSelector": {"edge": "true"}, "tolerations": []}
    ignored = ["minReplicas", "nodeSelector", "onnx.runtime", "onnx.ports", "onnx.resources"]
    assert sorted(msgspec.convert(given, Predictor).ignored_fields()) == sorted(ignored)


async def test_a_canary_percentage_for_the_promoted_version_rolls_back_and_a_withdrawn_canary_does_not(tmp_path):
    old, new = put(tmp_path / "a/m.onnx", times(2)), put(tmp_path / "b/m.onnx", times(3))

    async def warnings():
        events = (await client.list(CORE_EVENTS, "default"))["items"]
        return {event["message"].partition(";")[0] for event in events if event["reason"] == "CanaryIgnored"}

    async with Cluster(OPTIONS) as cluster:
        await allow(client := cluster.client(), tmp_path)
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await settle(client, old.as_uri())
            await settle(client, new.as_uri(), canaryTrafficPercent=100)
            await settle(client, new.as_uri(), canaryTrafficPercent=0)
            assert await split(server) == {2: 10}
            await settle(client, new.as_uri())
            await settle(client, (tmp_path / "absent").as_uri(), "False", canaryTrafficPercent=20)
            await settle(client, new.as_uri(), canaryTrafficPercent=20)
            assert await split(server) == {3: 10}
            expected = "canaryTrafficPercent: no effect, as version 2 is the only one rolled out"
            await becomes(warnings, {expected})
            await settle(client, old.as_uri())
            assert await split(server) == {2: 10}
