"""A link named ``docker``: what it refuses, whose things it reaches, and that it is not taken for Docker."""

import sys
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.programs import find_program
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION, PROJECT_LABEL, VOLUME_ANNOTATION, State
from sextant._tools.cli.compose.link import docker
from sextant._tools.compose.cluster.anonymous import DISPOSABLE
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.link import containers, selecting, system, volumes
from sextant._tools.project.records import Record
from sextant._tools.project.workloads.volumes import claimed_volume
from tests.support.cli_runner import CliRunner
from tests.unit.cli.test_cli_compose_command import folder  # noqa: F401 - a fixture


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("run x", "lacks 'docker run'"),
        ("volume inspect x", "lacks 'docker volume inspect'"),
        ("--context prod ps", "unknown flag: --context"),
        ("volume prune -f --filter label=a", "unknown flag: --filter"),
        ("volume ls -qf label=a", "invalid filter 'label=a'"),
        ("ps -f status=up", "invalid filter 'status=up'"),
        ("logs x -f", "No such container: x"),
        ("container exec -i x sh -c y", "No such container: x"),
        ("rm x", "No such container: x"),
        ("image ls", "lacks 'docker image ls': see 'sextant image --help'"),
        ("version --format x", "unknown flag: --format"),
        ("volume rm x", "no such volume"),
    ],
)
def test_refusals(line, message):
    result = CliRunner().invoke(docker, line.split())
    assert (result.exit_code, message in result.stderr) == (1, True)


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("-v", "Sextant version"),
        ("version", "Compose: v2"),
        ("info", "not running"),
        ("image prune -f", "0B"),
        ("rm -f x", "No such container"),
    ],
)
def test_what_scripts_call_first_succeeds_without_a_cluster(line, text):
    result = CliRunner().invoke(docker, line.split())
    assert (result.exit_code, text in result.stdout + result.stderr) == (0, True)


@pytest.mark.parametrize(("is_all", "expected"), [(False, ["dangling"]), (True, ["dangling", "unused"])])
async def test_image_prune_keeps_what_is_needed_or_cannot_be_built(monkeypatch, capsys, is_all, expected):
    built = "sextant.local/compose/a:latest"
    images = {"dangling": [], "unused": [built], "created": [built, "sextant.local/web:1"], "loaded": ["postgres:17"]}
    prune = AsyncMock(side_effect=lambda is_unwanted: [name for name, tags in images.items() if is_unwanted(tags)])
    monkeypatch.setattr("sextant._cluster.images.NodeImageStore", lambda _: Mock(prune=prune))
    session = AsyncMock(is_cluster_running=lambda: True, output=Mock())
    session.client.list.return_value = {"items": [{"spec": {"containers": [{"image": "sextant.local/web:1"}]}}]}
    await system.prune_images(session, system.PruneOptions(all=is_all, force=True))
    assert capsys.readouterr().out.splitlines()[1:] == [f"deleted: {name}" for name in expected]


@pytest.mark.parametrize(
    ("state", "replicas", "force", "code"),
    [
        (State.EXITED, 1, False, 0),
        (State.RUNNING, 1, False, 1),
        (State.RUNNING, 1, True, 0),
        (State.EXITED, 2, True, 1),
    ],
)
async def test_rm_takes_no_running_container_and_no_other_replica(monkeypatch, state, replicas, force, code):
    monkeypatch.setattr(
        containers, "open_container", AsyncMock(return_value=Mock(is_one_off=False, replica=Mock(state=state)))
    )
    monkeypatch.setattr(volumes, "release_anonymous", AsyncMock())
    monkeypatch.setattr("sextant._tools.compose.workloads.removing.Removal", lambda *_: AsyncMock(has_left_files=False))
    monkeypatch.setattr("sextant._tools.compose.cluster.removal.Remover.delete_workload", removal := AsyncMock())
    session = AsyncMock(place=("shop", "default"))
    session.services.return_value = [
        Mock(workload={"kind": "Deployment", "metadata": {}, "spec": {"replicas": replicas}})
    ]
    assert await containers.remove(session, containers.RemoveOptions(names=("a",), force=force)) == code
    assert removal.await_count == 1 - code


def test_the_search_for_docker_passes_over_the_link(tmp_path, monkeypatch):
    (tmp_path / "sextant").touch(0o755)
    (tmp_path / "docker").symlink_to("sextant")
    monkeypatch.setattr("sextant._shared.foundation.programs.search_path", lambda: f"{tmp_path}:{tmp_path}/shop")
    assert find_program("docker") == ""
    (tmp_path / "shop/docker").symlink_to(sys.executable)
    assert find_program("docker") == f"{tmp_path}/shop/docker"


async def test_the_folder_decides_between_two_checkouts(monkeypatch):
    first, second = Record("app", "default", "/a/app"), Record("app", "app", "/b/app")
    monkeypatch.setattr(selecting, "list_records", AsyncMock(return_value=[first, second]))

    async def choose(here, *owners):
        return await selecting.choose_owner(AsyncMock(folder=here), "app_db", owners)

    assert (await choose("/b/app/src", first, second), await choose("/c", first)) == (1, 0)
    for case in (("/c", first, second), ("/b/app", first)):
        with pytest.raises(RefusalError, match="belongs to app in /a/app"):
            await choose(*case)


def claim(name, marks, external="false", label=PROJECT_LABEL):
    metadata = {"name": name, "namespace": "default", "uid": name, "labels": {label: "shop"}}
    return {"metadata": metadata | {"annotations": {EXTERNAL_ANNOTATION: external, **marks}}}


def left_behind(name, uid, phase):
    metadata = {"name": name, "annotations": {DISPOSABLE: "old"}}
    return {"metadata": metadata, "spec": {"claimRef": {"uid": uid}}, "status": {"phase": phase}}


async def test_only_composes_unused_volumes_are_removed(monkeypatch):
    template = {"spec": {"volumes": [claimed_volume("created")]}}
    objects = {
        "PersistentVolumeClaim": [
            *(claim(name, {VOLUME_ANNOTATION: name}) for name in ("named", "created", "lent")),
            claim("anonymous", {DISPOSABLE: "true"}),
            claim("manifest", {}),
            claim("external", {VOLUME_ANNOTATION: "external"}, external="true"),
            claim("foreign", {VOLUME_ANNOTATION: "foreign"}, label="app"),
        ],
        "PersistentVolume": [
            left_behind("dangling", "old", "Released"),
            left_behind("bound", "old", "Bound"),
            left_behind("rescued", "new", "Released"),
        ],
        "Deployment": [{"metadata": {"namespace": "default"}, "spec": {"template": template}}],
    }
    session, removed = AsyncMock(is_cluster_running=lambda: True), []
    session.client.list.side_effect = lambda resource, **_: {"items": objects.get(resource.kind)}
    monkeypatch.setattr(volumes, "is_lent", AsyncMock(side_effect=lambda _, uid: uid == "lent"))
    monkeypatch.setattr(volumes, "_remove", AsyncMock(side_effect=lambda _, volume: removed.append(volume.name)))
    for name in ("manifest", "external", "foreign"):
        assert await volumes.remove(session, volumes.RemoveOptions(names=(name,), force=True)) == 1
    await volumes.prune(session, volumes.PruneOptions(all=False, force=True))
    assert removed == ["anonymous", "dangling"]
    await volumes.prune(session, volumes.PruneOptions(all=True, force=True))
    assert removed[2:] == ["anonymous", "dangling", "named"]
