"""Projects whose names are taken get a namespace of their own, and are found there again."""

import contextlib
import errno
import os
import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile_builders import clear_cache
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES, NODES, PERSISTENTVOLUMECLAIMS, SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.removal import Reason
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.pipeline.placement import Placer, running, settle
from sextant._tools.project.records import write_record
from sextant._tools.project.workloads import volumes
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.slow

SERVICE = "apiVersion: v1\nkind: Service\nmetadata: {name: web%s}\nspec: {ports: [{port: 80}]}\n"


@pytest.fixture
async def client():
    async with Cluster(
        ClusterOptions(controllers=("persistentvolumeclaim-protection-controller",), scheduler=False)
    ) as cluster:
        yield cluster.client()


@pytest.fixture
def placer(client, tmp_path):
    def make(path, service="web", *, manifest=None, is_fixed=False, name=None, keys=""):
        folder = tmp_path / path
        folder.mkdir(parents=True, exist_ok=True)
        if manifest:
            (folder / "web.yaml").write_text(manifest)
        else:
            (folder / "compose.yaml").write_text(f"services: {{{service}: {{image: nginx, {keys}}}}}")
        options = DevOptions(folder, name or folder.name, is_named=bool(name))
        return Placer(client, options, "default", is_fixed=is_fixed)

    return make


async def namespace_of(placer):
    return (await placer.place())[0].namespace


async def deploy_without_record(client, project, obj):
    obj["metadata"]["namespace"] = "default"
    workloads.mark_objects([obj], project)
    await Deployer(client, project, "default").apply([obj], [])


async def test_names_are_reserved_before_anything_is_deployed(client, placer, tmp_path):
    assert await namespace_of(placer("shop")) == "default"
    assert await namespace_of(placer("cache", "redis")) == "default"
    record, reason = await placer("blog").place()
    assert (record.namespace, reason) == ("dev-blog", f"deployment/web belongs to the project shop in {tmp_path}/shop")
    await client.get(NAMESPACES, "dev-blog")
    await client.delete(CONFIGMAPS, "sextant-dev.shop", "default")
    assert await placer("blog").place() == (record, ""), "it stays, although its names are free now"
    assert await placer("blog").locate() == "dev-blog"


@pytest.mark.parametrize("second", ["blog", "other/shop"])
@pytest.mark.parametrize("state", ["stopped", "building", "deployed"])
@pytest.mark.long(but_every=3)
async def test_names_are_free_again_after_a_stopped_first_build(client, placer, tmp_path, state, second):
    layout = Layout(tmp_path / ".data")
    target, cache = (
        Target(layout, None, "default", True),
        BuildCache(layout.build_cache, layout.runtime, Access(), print),
    )
    shop, other = (placer(path)._options for path in ("shop", second))
    with contextlib.ExitStack() as first_run:
        first_run.enter_context(running(shop, cache))
        await settle(client, shop, target, cache, is_fixed=False)
        if state == "deployed":
            await deploy_without_record(client, "shop", volumes.claim("data"))
        if state != "building":
            first_run.close()
        with running(other, cache):
            namespace = (await settle(client, other, target, cache, is_fixed=False)).namespace
            assert namespace == ("default" if state == "stopped" else f"dev-{other.name}")
            again = (await settle(client, shop, target, cache, is_fixed=False)).namespace
            assert again == ("dev-shop" if state == "stopped" else "default")


async def test_a_project_whose_files_may_be_on_a_node_keeps_its_place(client, placer, tmp_path):
    layout = Layout(tmp_path / ".data")
    target = Target(layout, None, "default", True)
    cache = BuildCache(layout.build_cache, layout.runtime, Access(), print)
    shop, namesake = (placer(path)._options for path in ("shop", "other/shop"))
    with running(shop, cache):
        record, _ = await placer("shop").place()
    await write_record(client, replace(record, file_nodes=frozenset({"far"})))
    status = {"nodeInfo": {"containerRuntimeVersion": "sextant://1"}}
    await client.create(NODES, {"metadata": {"name": "far"}, "status": status})
    assert (await settle(client, namesake, target, cache, is_fixed=False)).namespace == "dev-shop"


async def test_a_start_writes_nothing_into_a_cache_that_is_being_pruned(client, placer, tmp_path):
    layout, shop = Layout(tmp_path / ".data"), placer("shop")._options
    cache = BuildCache(layout.build_cache, layout.runtime, Access(), print)
    async with cache.locked():
        await clear_cache(cache)
        with running(shop, cache):
            await settle(client, shop, Target(layout, None, "default", True), cache, is_fixed=False)
        assert not cache.root.exists()


async def test_folders_of_one_name_are_separate_projects(placer, tmp_path):
    namespaces = [await namespace_of(placer(f"{parent}/app", parent)) for parent in "abc"]
    assert namespaces[:2] == ["default", "dev-app"]
    assert namespaces[2].startswith("dev-app-")
    assert [await placer(f"{parent}/app", parent).locate() for parent in "abcd"] == [*namespaces, None]
    assert await placer("elsewhere", name="app").locate() == "default"
    shutil.rmtree(tmp_path / "b")
    assert await placer("other/app", "x").locate() is None, "it does not delete the project whose folder has moved"
    assert await placer("moved/app", "b").locate() == "dev-app"
    assert await namespace_of(placer("other/app", "x")) not in namespaces
    assert await namespace_of(placer("moved/app", "b")) == "dev-app"


@pytest.mark.parametrize(("services", "is_adopted"), [("db", True), ("db web", True), ("web", False)])
async def test_dev_finds_the_project_that_compose_has_made_in_a_folder_since_moved(
    client, tmp_path, services, is_adopted
):
    def options(parent, names, *, for_containers):
        (folder := tmp_path / parent / "shop").mkdir(parents=True)
        entries = ", ".join(f"{name}: {{image: nginx}}" for name in names.split())
        (folder / "compose.yaml").write_text(f"services: {{{entries}}}")
        return DevOptions(folder, "shop", for_containers=for_containers)

    before = await namespace_of(Placer(client, options("old", "db", for_containers=True), "default"))
    (tmp_path / "old").rename(tmp_path / "gone")
    after = await namespace_of(Placer(client, options("new", services, for_containers=False), "default"))
    assert (after == before) == is_adopted


async def test_a_project_of_an_earlier_release_stays_where_it_is(client, placer):
    await deploy_without_record(client, "shop", workloads.service("web", {"app": "web"}, 80, 80))
    await deploy_without_record(client, "wiki", workloads.service("wiki", {"app": "wiki"}, 80, 80))
    assert await namespace_of(placer("blog")) == "dev-blog"
    record, _ = await placer("shop").place()
    assert (record.namespace, record.has_worked) == ("default", True)
    with pytest.raises(DevError, match="nothing is built for the namespace default, as deployment/web belongs to"):
        await placer("wiki").place()


async def test_a_named_namespace_is_never_left(placer):
    await placer("shop").place()
    with pytest.raises(DevError, match="belongs to the project shop"):
        await placer("blog", is_fixed=True).place()
    with pytest.raises(DevError, match="the manifests name it"):
        await placer("wiki", manifest=SERVICE % ", namespace: default").place()


async def test_only_manifests_adopt_an_object_of_no_project(client, placer):
    await client.create(SERVICES, workloads.service("web", {"app": "web"}, 80, 80), "default")
    assert (await placer("blog").place())[1] == "service/web exists outside any project"
    assert await namespace_of(placer("shop", manifest=SERVICE % "")) == "default"


async def test_volumes_are_deleted_only_on_request_and_include_those_of_stateful_sets(client):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    stateful_set = {**workloads.generate_workload("db", None)[0], "kind": "StatefulSet"}
    stateful_set["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": spec}]
    await client.create(PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "data-db-1"}, "spec": spec}, "default")
    await client.clock.sleep(1)  # the resolution of creationTimestamp
    await deploy_without_record(client, "shop", stateful_set)
    for name in ("data-db-0", "data-db-other-0"):
        await client.create(PERSISTENTVOLUMECLAIMS, {"metadata": {"name": name}, "spec": spec}, "default")
    deployer, claim = Deployer(client, "shop", "default"), "persistentvolumeclaim/data-db-0"
    await deployer.adopt_claims()
    assert await deployer.prune([], everywhere=True) == (["statefulset/db"], {claim: Reason("it holds data")})
    assert await deployer.prune([], everywhere=True, volumes=True) == ([claim], {})


async def test_an_alias_does_not_lead_to_another_projects_service(placer):
    await placer("shop", "postgres", keys="hostname: store").place()
    assert await namespace_of(placer("blog", "db", keys="container_name: postgres")) == "dev-blog"
    assert await namespace_of(placer("wiki", "store")) == "dev-wiki"
    record, conflict = await placer("mail", "db", keys="container_name: postgres", is_fixed=True).place()
    assert conflict.startswith("service/postgres belongs to the project shop")
    assert "service/postgres" not in record.object_names


async def test_an_external_claim_of_another_project_or_of_none_is_used_but_never_deleted(client):
    await client.create(PERSISTENTVOLUMECLAIMS, volumes.claim("by-hand"), "default")
    await deploy_without_record(client, "blog", volumes.claim("shared"))
    for name in ("by-hand", "shared", "own"):
        claim = volumes.claim(name)
        claim["metadata"]["annotations"] = {"sextant.dev/external": str(name != "own").lower()}
        await deploy_without_record(client, "shop", claim)
    deleted, _ = await Deployer(client, "shop", "default").prune([], everywhere=True, volumes=True)
    assert deleted == ["persistentvolumeclaim/own"]


async def test_a_volume_that_a_new_version_leaves_behind_is_named(client, tmp_path):
    await deploy_without_record(client, "shop", volumes.claim("former-data"))
    (tmp_path / "compose.yaml").write_text("services: {web: {image: nginx}}")
    options, layout, lines = DevOptions(tmp_path, "shop"), Layout(tmp_path / ".data"), []
    target = Target(layout, SimpleNamespace(server="in-process"), "default", is_local=False)
    pipeline = Pipeline(options, target, client, BuildCache(layout.build_cache, layout.runtime, Access(), lines.append))
    await pipeline.clean_up(Release(await read_project(options, "default"), {}, {}))
    assert lines == ["warning: persistentvolumeclaim/former-data is not used by this version, and keeps its data"]


async def test_an_owner_of_a_claim_is_named_in_a_project_of_manifests_and_a_plain_claim_is_not(client, tmp_path):
    await deploy_without_record(client, "shop", volumes.claim("plain"))
    await deploy_without_record(client, "shop", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db"}})
    uid, claim = (await client.get(CONFIGMAPS, "db", "default"))["metadata"]["uid"], volumes.claim("owned")
    claim["metadata"]["ownerReferences"] = [{"apiVersion": "v1", "kind": "ConfigMap", "name": "db", "uid": uid}]
    await client.create(PERSISTENTVOLUMECLAIMS, claim, "default")
    (tmp_path / "web.yaml").write_text(SERVICE % "")
    options, layout, lines = DevOptions(tmp_path, "shop"), Layout(tmp_path / ".data"), []
    target = Target(layout, SimpleNamespace(server="in-process"), "default", is_local=False)
    pipeline = Pipeline(options, target, client, BuildCache(layout.build_cache, layout.runtime, Access(), lines.append))
    await pipeline.clean_up(Release(await read_project(options, "default"), {}, {}))
    assert lines == ["warning: configmap/db is not used by this version, but stays, as it owns a volume claim"]


def with_volume(placer, folder, definition):
    made = placer(folder.name, keys="volumes: ['data:/data']")
    with (folder / "compose.yaml").open("a") as file:
        file.write(f"\nvolumes: {{data: {definition}}}")
    return made


@pytest.mark.parametrize("owner", [None, "other"])
@pytest.mark.parametrize(("definition", "namespace"), [("{external: true}", "default"), ("{name: data}", "dev-blog")])
async def test_only_an_external_volume_is_used_where_it_is(client, placer, tmp_path, owner, definition, namespace):
    if owner:
        await deploy_without_record(client, owner, volumes.claim("data"))
    else:
        await client.create(PERSISTENTVOLUMECLAIMS, volumes.claim("data"), "default")
    assert await namespace_of(with_volume(placer, tmp_path / "blog", definition)) == namespace


async def test_a_project_does_not_move_away_from_its_external_volume(client, placer, tmp_path):
    await placer("shop").place()
    assert await namespace_of(with_volume(placer, tmp_path / "wiki", "{external: true}")) == "dev-wiki"
    await client.create(PERSISTENTVOLUMECLAIMS, volumes.claim("data"), "default")
    with pytest.raises(DevError, match="external volume data is there, and deployment/web belongs to the project shop"):
        await with_volume(placer, tmp_path / "blog", "{external: true}").place()


@pytest.mark.parametrize(("verb", "hidden"), [("list", PERSISTENTVOLUMECLAIMS), ("get", CONFIGMAPS)])
async def test_nothing_is_pruned_while_the_owners_of_claims_are_unknown(client, monkeypatch, verb, hidden):
    async def forbidding(self, resource, *arguments, **options):
        if resource.kind == hidden.kind:
            raise StatusError({"code": 403, "reason": "Forbidden", "message": "forbidden"})
        return await allowed(self, resource, *arguments, **options)

    async def owned_by(name):
        uid = (await client.get(CONFIGMAPS, name, "default"))["metadata"]["uid"]
        return {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid}]}

    await deploy_without_record(client, "shop", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db"}})
    await client.create(CONFIGMAPS, {"metadata": {"name": "shard", **await owned_by("db")}}, "default")
    claim = volumes.claim("data")
    claim["metadata"] |= await owned_by("shard")
    await client.create(PERSISTENTVOLUMECLAIMS, claim, "default")
    allowed = getattr(RestClient, verb)
    monkeypatch.setattr(RestClient, verb, forbidding)
    deployer = Deployer(client, "shop", "default")
    with pytest.raises(DevError, match="cannot tell which objects own a volume claim"):
        await deployer.prune([], everywhere=False)
    assert await deployer.prune([], everywhere=False, volumes=True) == (["configmap/db"], {})


async def test_a_folder_that_cannot_be_reached_has_not_been_moved(placer, monkeypatch):
    first = await namespace_of(placer("private/app", "a"))

    def stat(path, *args, real=os.stat, **kwargs):  # as for a user who may not enter the parent; root always may
        if "private" in str(path):
            raise PermissionError(errno.EACCES, "Permission denied")
        return real(path, *args, **kwargs)

    def access(path, mode, real=os.access):
        return "private" not in str(path) and real(path, mode)

    monkeypatch.setattr(os, "stat", stat)
    monkeypatch.setattr(os, "access", access)
    assert await namespace_of(placer("mine/app", "a")) != first
