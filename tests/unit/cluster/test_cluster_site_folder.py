"""The folders ``manifests/`` and ``images/``: applying, repairing and pruning objects, and keeping images loaded."""

import asyncio
import json

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.site_folder import folders
from sextant._cluster.site_folder.applier import LABEL, ManifestApplier
from sextant._cluster.site_folder.folders import follow_folder, list_folder, site_problems
from sextant._cluster.site_folder.image_loader import RETRY_SECONDS, ImageLoader
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import until

pytestmark = pytest.mark.slow

WIDGETS = ResourceType("site.example", "v1", "widgets", "Widget")
PRUNED = {"annotations": {"sextant.dev/prune": "true"}}
WIDGET = """
apiVersion: site.example/v1
kind: Widget
metadata: {name: w, namespace: shop, annotations: {sextant.dev/prune: "true"}}
spec: {size: 1}
"""
NAMESPACE = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", **PRUNED}})
DEFINITION = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.site.example, annotations: {sextant.dev/prune: "true"}}
spec:
  group: site.example
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
"""  # noqa: E501


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        yield cluster.client()


class Site:
    def __init__(self, client, folder):
        self.client, self.folder = client, folder
        folder.mkdir()
        self.restart()

    def restart(self):
        self.applier = ManifestApplier(self.client, self.folder, self.folder.name)

    async def sync(self, files=None):
        """Write files, or delete those whose content is None, and return the problems."""
        for name, content in (files or {}).items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).unlink(missing_ok=True)
            if content is not None:
                (self.folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return "\n".join(await self.applier.sync(list_folder(self.folder)))


@pytest.fixture
def site(client, tmp_path):
    return Site(client, tmp_path / "one")


def maps(**values):
    return "\n---\n".join(
        json.dumps(
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **PRUNED}, "data": {"v": value}}
        )
        for name, value in values.items()
    )


async def stored(client):
    return {obj["metadata"]["name"]: obj["data"]["v"] for obj in (await client.list(r.CONFIGMAPS, "default"))["items"]}


async def test_objects_are_applied_repaired_and_pruned_also_across_a_restart(client, site):
    files = {"a.yaml": maps(a="1", b="1"), "sub/C.YML": maps(c="1").encode("utf-16"), ".x.yaml": "{", "README": "{"}
    assert (await site.sync(files), await stored(client)) == ("", {"a": "1", "b": "1", "c": "1"})
    await client.patch(r.CONFIGMAPS, "a", {"data": {"v": "edited"}}, "default")
    await client.delete(r.CONFIGMAPS, "b", "default")
    await client.create(
        r.CONFIGMAPS, {"metadata": {"name": "own", "labels": {LABEL: "true"}}, "data": {"v": "0"}}, "default"
    )
    assert (await site.sync(), await stored(client)) == ("", {"a": "1", "b": "1", "c": "1", "own": "0"})
    site.restart()
    assert await site.sync({"a.yaml": maps(a="2"), "sub/C.YML": None}) == ""
    assert await stored(client) == {"a": "2", "own": "0"}


async def test_removing_a_file_deletes_no_object_that_has_not_asked_for_it(client, site):
    secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: only-copy}}"
    await site.sync({"a.yaml": secret})
    assert "secret/db in default has left manifests/a.yaml but is not deleted" in await site.sync({"a.yaml": None})
    await client.patch(r.SECRETS, "db", {"metadata": {"labels": {LABEL: None}}}, "default")
    assert await site.sync() == ""
    assert await find(client, r.SECRETS, "db", "default")


async def test_a_job_that_deletes_itself_runs_once_for_each_version(client, site):
    async def runs(image):
        pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]}
        spec = {"ttlSecondsAfterFinished": 0, "template": {"spec": pod}}
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", **PRUNED}, "spec": spec}
        site.restart()
        assert await site.sync({"a.yaml": maps(a="1"), "job.yaml": image and json.dumps(job)}) == ""
        if found := await find(client, r.JOBS, "j", "default"):
            await client.call("DELETE", r.JOBS.path("default", "j"), [("propagationPolicy", "Background")])
        return bool(found)

    assert [await runs(image) for image in ("a", "a", "b", "b", None, "b")] == [True, False, True, False, False, True]


async def test_a_folder_that_is_in_effect_causes_no_write(client, site, monkeypatch):
    await site.sync({"a.yaml": maps(a="1")})
    monkeypatch.setattr(type(client), "apply", None)
    assert await site.sync() == ""


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("a: [", "error parsing manifests/a.yaml"),
        (b"\xff\x00\x01", "error parsing manifests/a.yaml"),
        ("", "manifests/a.yaml is empty"),
        ("\ufeff", "manifests/a.yaml is empty"),
        ("\r\n".encode("utf-16"), "manifests/a.yaml is empty"),
        (maps(a="1").replace('"data"', '"dtaa"'), "dtaa"),
        (maps(a="1").replace("ConfigMap", "ConfigMop"), 'no matches for kind "ConfigMop"'),
        (maps(Renamed="1"), "configmap/Renamed in default was refused"),
        (maps(a="1").replace('"name"', '"labels": 3, "name"'), "metadata.labels must be a mapping"),
    ],
)
@pytest.mark.long(but_every=3)
async def test_a_broken_file_prunes_nothing_and_holds_up_no_other(client, site, content, said):
    await site.sync({"a.yaml": maps(a="1"), "b.yaml": maps(moved="1")})
    site.restart()
    problems = await site.sync({"a.yaml": content, "b.yaml": None, "c.yaml": maps(c="1")})
    assert said in problems
    assert "nothing is pruned" in problems
    assert await stored(client) == {"a": "1", "moved": "1", "c": "1"}
    uid = (await client.get(r.CONFIGMAPS, "moved", "default"))["metadata"]["uid"]
    assert (await site.sync({"a.yaml": maps(moved="1")}), await stored(client)) == ("", {"moved": "1", "c": "1"})
    assert (await client.get(r.CONFIGMAPS, "moved", "default"))["metadata"]["uid"] == uid


async def test_a_linked_directory_that_is_missing_prunes_nothing(client, site, tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk/loop").symlink_to(site.folder)
    (site.folder / "apps").symlink_to(tmp_path / "disk")
    assert await site.sync({"apps/a.yaml": maps(a="1")}) == ""
    (tmp_path / "disk").rename(tmp_path / "unmounted")
    assert "manifests/apps is not a readable file" in await site.sync()
    assert await stored(client) == {"a": "1"}


async def test_a_skipped_file_leaves_its_objects_to_the_user(client, site):
    await site.sync({"a.yaml": maps(a="1")})
    assert await site.sync({"a.yaml": maps(a="2"), "a.yaml.skip": ""}) == ""
    assert (await site.sync({"a.yaml": None, "a.yaml.skip": None}), await stored(client)) == ("", {"a": "1"})


async def test_definitions_and_namespaces_come_first_and_are_never_pruned(client, site):
    assert await site.sync({"a.yaml": WIDGET, "y.yaml": NAMESPACE, "z.yaml": DEFINITION}) == ""
    assert (await client.get(WIDGETS, "w", "shop"))["spec"] == {"size": 1}
    problems = await site.sync({"a.yaml": None, "y.yaml": None, "z.yaml": None})
    assert problems.count("is not deleted: it holds data") == 2
    assert await find(client, WIDGETS, "w", "shop") is None
    await client.delete(r.CUSTOMRESOURCEDEFINITIONS, "widgets.site.example")
    await client.patch(r.NAMESPACES, "shop", {"metadata": {"labels": {LABEL: None}}})
    async with asyncio.timeout(30):
        while await site.sync():
            await client.clock.sleep(0.05)
    assert (await client.get(r.NAMESPACES, "shop"))["status"]["phase"] == "Active"


async def test_two_versions_of_an_object_do_not_take_turns(client, site):
    assert "a.yaml has another version" in await site.sync({"a.yaml": maps(a="1"), "b.yaml": maps(a="2")})
    assert await stored(client) == {"a": "1"}


async def test_of_several_control_planes_the_latest_edit_holds_and_the_last_folder_prunes(client, site, tmp_path):
    two, empty = Site(client, tmp_path / "two"), Site(client, tmp_path / "three")
    assert [await each.sync({"a.yaml": maps(a="1")}) for each in (site, two)] == ["", ""]
    assert await site.sync({"a.yaml": maps(a="2")}) + await empty.sync() == ""
    assert "the folder of one has a later version" in await two.sync()
    assert await stored(client) == {"a": "2"}
    assert await two.sync({"a.yaml": maps(a="2")}) + await site.sync() == ""
    assert "the folder of two still has it" in await site.sync({"a.yaml": None})
    assert await stored(client) == {"a": "2"}
    assert (await two.sync({"a.yaml": None}) + await site.sync(), await stored(client)) == ("", {})


async def test_problems_reach_status_and_a_failed_sync_is_repeated(tmp_path, monkeypatch):
    async def sync(listing):
        if "a.yaml" not in listing:
            raise OSError("the store is down")
        return []

    def problems():
        return site_problems(layout, has_control_plane=True, has_node=False)

    monkeypatch.setattr(folders, "LOOK_SECONDS", 0.01)
    layout = Layout(tmp_path).create()
    task = asyncio.create_task(follow_folder(layout, "manifests", lambda: sync, SystemClock()))
    (tmp_path / "manifests").mkdir()
    await until(lambda: problems() == ["manifests/ was not synced: the store is down"])
    (tmp_path / "manifests/a.yaml").touch()
    await until(lambda: not problems())
    task.cancel()
    (tmp_path / "manifests").rename(tmp_path / "images")
    assert problems() == ["images/ is ignored: this machine runs no node"]


async def test_archives_are_loaded_once_and_their_images_stay_pinned_while_they_are_there(tmp_path):
    async def call(method, request):
        if method == "ImportImage":
            imports.append(name := request["path"].rpartition("/")[2])
            if name == "bad.tar":
                raise CRIError("INVALID_ARGUMENT", "no archive")
            for image in images.values():  # all are of one repository
                image["pinned"] = False
            images[name] = {"id": name, "repoTags": [f"app:{name}"], "pinned": True}
            return {"images": [images[name]]}
        if method == "PinImage":
            images[request["image"]["image"]]["pinned"] = request["pinned"]
        return {"images": list(images.values())}

    async def pinned_after_sync():
        assert await loader.sync(list_folder(folder)) == ["images/bad.tar is not loaded: no archive"]
        return sorted(name for name, image in images.items() if image["pinned"])

    layout, images, imports, clock = Layout(tmp_path).create(), {}, [], VirtualClock()
    (folder := tmp_path / "images").mkdir()
    for name in ("1.tar", "2.tar", "bad.tar"):
        (folder / name).touch()
    loader = ImageLoader(layout, call, clock)
    assert await pinned_after_sync() == await pinned_after_sync() == ["1.tar", "2.tar"]
    del images["1.tar"]
    (folder / "2.tar").unlink()
    await clock.advance(RETRY_SECONDS)
    assert (await pinned_after_sync(), imports) == (["1.tar"], ["1.tar", "2.tar", "bad.tar", "1.tar", "bad.tar"])
    loader = ImageLoader(layout, call, clock)
    assert (await pinned_after_sync(), imports[5:]) == (["1.tar"], ["bad.tar"])


async def test_a_tag_goes_back_to_the_archive_that_remains(tmp_path):
    async def call(method, request):
        if method == "ImportImage":
            for image in images.values():
                image["repoTags"] = []
            name = request["path"].rpartition("/")[2]
            images[name] = {"id": name, "repoTags": ["app:stable"]}
            return {"images": [images[name]]}
        return {"images": list(images.values())}

    images, loader = {}, ImageLoader(Layout(tmp_path).create(), call, VirtualClock())
    for names in (["old.tar"], ["old.tar", "new.tar"], ["old.tar"]):
        assert await loader.sync(dict.fromkeys(names, (1, 1, 1))) == []
        assert [name for name, image in images.items() if image["repoTags"]] == names[-1:]


@pytest.mark.parametrize("scope", ["Namespaced", "Cluster"])
async def test_an_object_is_not_pruned_while_it_owns_a_claim(client, site, scope):
    def owned_by(owner):
        reference = {key: (owner | owner["metadata"])[key] for key in ("apiVersion", "kind", "name", "uid")}
        return {"metadata": {"name": "data", "ownerReferences": [reference]}}

    await site.sync({"a.yaml": WIDGET, "y.yaml": NAMESPACE, "z.yaml": DEFINITION.replace("Namespaced", scope)})
    (widget,) = (await client.list(WIDGETS))["items"]
    between = await client.create(r.CONFIGMAPS, owned_by(widget), "shop")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    await client.create(r.PERSISTENTVOLUMECLAIMS, owned_by(between) | {"spec": spec}, "shop")
    assert "is not deleted: it owns a volume claim" in await site.sync({"a.yaml": None})
    assert (await client.list(WIDGETS))["items"] == [widget]
    await client.delete(r.PERSISTENTVOLUMECLAIMS, "data", "shop")
    assert await site.sync() == ""
    assert not (await client.list(WIDGETS))["items"]
