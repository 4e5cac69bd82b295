"""Which claims outlast a removal: those of ``external`` volumes always, and named ones after ``rm -v``."""

import json
import shlex
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS
from sextant._tools.cli.compose.syntax import default_settings
from sextant._tools.compose.cluster.reading import service_options
from sextant._tools.compose.cluster.removal import Remover
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.workloads.removing import _remove_volumes
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.pipeline.external_claims import require_external
from sextant._tools.project.pipeline.placement import Placer
from sextant._tools.project.records import Record, read_record, write_record
from sextant._tools.project.workloads.volumes import claim as new_claim
from sextant._tools.project.workloads.volumes import mounted_anonymously
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.slow

FILE = """\
services: {db: {image: db, volumes: ["own:/a", "shared:/b"]}}
volumes: {own: {}, shared: {external: true}}
"""


@pytest.fixture
async def pipeline(tmp_path):
    (folder := tmp_path / "shop").mkdir()
    (folder / "compose.yaml").write_text(FILE)
    layout = Layout(tmp_path / "data")
    cache = BuildCache(layout.build_cache, layout.runtime, Access(), print)
    target = Target(layout, SimpleNamespace(server="in-process"), "default", is_local=True)
    async with Cluster(
        ClusterOptions(controllers=("persistentvolumeclaim-protection-controller",), scheduler=False)
    ) as cluster:
        await write_record(cluster.client(), Record("shop", "default", str(folder)))
        yield Pipeline(DevOptions(folder, "shop"), target, cluster.client(), cache)


async def deploy_claims(pipeline, *, is_old_release):
    project = await read_project(pipeline.options, "default")
    claims = [obj for obj in project.objects if obj["kind"] == PERSISTENTVOLUMECLAIMS.kind]
    for claim in claims:
        claim["metadata"]["namespace"] = "default"
    if is_old_release:
        workloads.mark_objects(claims, "shop")
    else:
        pipeline._mark(Release(project, {}, {}), claims)
    await Deployer(pipeline.client, "shop", "default").apply(claims, [])


@pytest.mark.parametrize("is_old_release", [False, True])
async def test_deleting_the_volumes_keeps_an_external_one(pipeline, is_old_release):
    await deploy_claims(pipeline, is_old_release=is_old_release)
    if not is_old_release:
        (pipeline.options.directory / "compose.yaml").unlink()
    assert list(await pipeline.delete(volumes=True)) == ["persistentvolumeclaim/shared"]
    claims = (await pipeline.client.list(PERSISTENTVOLUMECLAIMS))["items"]
    assert [meta.name(claim) for claim in claims if "deletionTimestamp" not in claim["metadata"]] == ["shared"]


async def test_down_from_another_folder_keeps_the_external_volume_of_an_earlier_release(pipeline, monkeypatch):
    await deploy_claims(pipeline, is_old_release=True)
    deleted = []

    async def delete(_remover, _resource, claim):  # no controller is there to release it
        deleted.append(meta.name(claim))

    monkeypatch.setattr(Remover, "delete", delete)
    session = SimpleNamespace(
        client=pipeline.client,
        place=("shop", "default"),
        definition=None,
        record=await read_record(pipeline.client, "shop", "default"),
        output=SimpleNamespace(event=print),
    )
    await _remove_volumes(session, ())
    assert deleted == ["shop-own"]


@pytest.mark.parametrize("external", ["shared", "shop_db_202401"])
async def test_an_earlier_releases_external_volume_stays_when_no_file_mounts_it(pipeline, external):
    (file := pipeline.options.directory / "compose.yaml").write_text(FILE.replace("shared", external))
    await deploy_claims(pipeline, is_old_release=True)
    file.write_text("services: {db: {image: db, volumes: ['own:/a']}}\nvolumes: {own: {}}")
    assert list(await pipeline.delete(volumes=True)) == [f"persistentvolumeclaim/{external.replace('_', '-')}"]


def test_a_dated_volume_is_not_taken_for_an_anonymous_one(tmp_path):
    text = FILE.replace("own", "db_202401").replace("shared:/b", "/b")
    (tmp_path / "compose.yaml").write_text(f"name: shop\n{text}")
    objects = DevOptions(tmp_path, "shop").contents().compose.objects
    claims = {meta.name(obj) for obj in objects if obj["kind"] == PERSISTENTVOLUMECLAIMS.kind}
    (workload,) = (obj for obj in objects if obj["kind"] == "Deployment")
    assert (len(claims), claims - mounted_anonymously(workload)) == (2, {"shop-db-202401"})


@pytest.mark.parametrize("is_gone", [False, True])
async def test_unmarked_claims_stay_if_the_files_cannot_be_read(pipeline, is_gone):
    await deploy_claims(pipeline, is_old_release=True)
    (file := pipeline.options.directory / "compose.yaml").write_text("services: [")
    if is_gone:
        file.unlink()
    assert list(await pipeline.delete(volumes=True)) == [
        "persistentvolumeclaim/shared",
        "persistentvolumeclaim/shop-own",
    ]


async def test_a_missing_external_volume_is_refused_with_a_way_to_make_it(pipeline):
    project = await read_project(pipeline.options, "default")
    with pytest.raises(DevError, match='external volume "shared" not found') as refusal:
        await require_external(pipeline.client, project, "default")
    advice = shlex.split(str(refusal.value).partition("to make an empty one: ")[2])
    await pipeline.client.create(PERSISTENTVOLUMECLAIMS, json.loads(advice[1]))
    await require_external(pipeline.client, project, "default")
    assert project.warnings == []


async def test_compose_keeps_the_name_and_volumes_that_an_earlier_dev_gave_a_project(pipeline, tmp_path, monkeypatch):
    (folder := tmp_path / "checkout").mkdir()
    (folder / "compose.yaml").write_text(FILE)
    monkeypatch.chdir(folder)
    monkeypatch.setattr(Session, "client", pipeline.client)
    monkeypatch.setattr(Session, "is_cluster_running", lambda _: True)
    await write_record(pipeline.client, Record("mine", "default", str(folder), frozenset({"deployment/db"})))
    for _ in range(2):
        session = Session(default_settings())
        await session.open(())
        options = service_options(session, lambda found=session.definition: found, ["db"])
        record, _ = await Placer(pipeline.client, options, "default").place()
        assert (record.name, record.namespace) == session.place == ("mine", "default")
        assert "persistentvolumeclaim/mine-own" in record.object_names


@pytest.mark.parametrize("labels", [{}, {workloads.PROJECT_LABEL: "blog"}])
@pytest.mark.parametrize(
    ("definition", "name", "is_refused"),
    [("{}", "shop-data", True), ("{name: data}", "data", False), ("{external: true}", "data", False)],
)
async def test_somebody_elses_claim_is_used_only_if_the_project_shares_it(
    pipeline, labels, definition, name, is_refused
):
    text = f"services: {{db: {{image: db, volumes: ['data:/a']}}}}\nvolumes: {{data: {definition}}}"
    (pipeline.options.directory / "compose.yaml").write_text(text)
    theirs = new_claim(name) | {"metadata": {"name": name, "labels": labels}}
    await pipeline.client.create(PERSISTENTVOLUMECLAIMS, theirs, "default")
    pipeline.target = replace(pipeline.target, is_local=False)  # it has no node
    release = Release(await read_project(pipeline.options, "default", is_local=False), {}, {})
    refusal = pytest.raises(DevError, match=f"persistentvolumeclaim/{name} in default: .*--adopt.*'external'")
    with refusal if is_refused else nullcontext():
        await pipeline._check(release, None)
