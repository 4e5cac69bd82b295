"""A service does not start on data that another owner's copy of it writes, whatever starts it."""

import os
import sys
import uuid

import pytest

from tests.e2e.test_e2e_compose_verbs import Compose
from tests.support.clusters import needs_node, until
from tests.support.docker.engines import docker, rootless_docker  # noqa: F401 - fixtures
from tests.support.docker.images import IMAGE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("single-owner"), pytest.mark.timeout(900)]

WRITER = "trap exit TERM; echo started >>/data/starts; sleep inf & wait"
SLEEPER = {"image": IMAGE, "command": ["sleep", "inf"], "init": True}


@pytest.fixture(params=["docker", "rootless_docker"])
def engine(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def compose(engine):
    project = Compose(engine.cluster, engine.cluster.root / f"shop{uuid.uuid4().hex[:4]}")
    project.define(
        db={"image": IMAGE, "command": ["sh", "-c", WRITER], "volumes": ["./data:/data"], "restart": "unless-stopped"}
    )
    (project.folder / "data").mkdir()
    owner = engine.cluster.root.stat()
    for path in (project.folder, *project.folder.iterdir()):
        os.chown(path, owner.st_uid, owner.st_gid)
    yield project
    project(f"-p {project.name} down -v -t=0 --remove-orphans")
    for name in engine.cli("ps -aq").lines:
        engine.cli(f"rm -f {name}")


def sextant(engine, line):
    return engine.cluster.run([sys.executable, "-m", "sextant", *line.split()])


def starts(compose):
    file = compose.folder / "data/starts"
    return file.read_text().split() if file.exists() else []


def run_as_docker_compose(engine, compose, *, number=1, one_off=False, project=None):
    labels = {
        "project": project or compose.name,
        "service": "db",
        "oneoff": one_off,
        "container-number": number,
        "project.working_dir": "/elsewhere",
    }
    flags = " ".join(f"-l com.docker.compose.{key}={value}" for key, value in labels.items())
    return engine.cli(f"run -d {flags} -v {compose.folder}/data:/data {IMAGE} sleep inf")


@pytest.mark.parametrize("form", ["containers", "workloads"])
def test_a_second_copy_is_refused_and_the_first_is_named(engine, compose, form):
    compose.start(form)
    refused = run_as_docker_compose(engine, compose)
    assert refused.code != 0
    assert "another copy of service db runs on the data in /data" in refused.err
    assert ("the pod db-" if form == "workloads" else f"the container {compose.name}-db-1") in refused.err
    assert run_as_docker_compose(engine, compose, one_off=True).code == 0
    assert run_as_docker_compose(engine, compose, project="other").code == 0
    assert (run_as_docker_compose(engine, compose, number=2).code == 0) == (form == "containers")


def test_a_workload_waits_for_the_end_of_a_container_and_why_names_that(engine, compose):
    compose.dev()
    until(lambda: starts(compose))
    (workload,) = sextant(engine, f"get deploy -A -o json -l sextant.dev/project={compose.name}").json["items"]
    namespace = workload["metadata"]["namespace"]
    sextant(engine, f"scale deploy/db --replicas 0 -n {namespace}")
    until(lambda: not sextant(engine, f"get pods -o name -n {namespace}").out)
    rival = run_as_docker_compose(engine, compose).out.strip()
    engine.restart_node()
    sextant(engine, f"scale deploy/db --replicas 1 -n {namespace}")
    until(lambda: "another copy of it runs on the same data" in sextant(engine, f"why -n {namespace}").out)
    assert starts(compose) == ["started"]
    engine.cli(f"rm -f {rival}")
    until(lambda: starts(compose) == ["started", "started"], 120)


def test_a_renamed_folder_is_no_new_project(compose):
    compose("up -d")
    until(lambda: starts(compose))
    compose.folder = compose.folder.rename(f"{compose.folder}new")
    try:
        assert f"the container {compose.name}-db-1" in compose("up -d", code=1).err
    finally:
        compose("down -t0")
    assert starts(compose) == ["started"]


def test_dev_takes_over_the_project_of_a_moved_folder(engine, compose):
    compose("up -d")
    until(lambda: starts(compose))
    (parent := compose.folder.with_name(f"moved-{compose.name}")).mkdir()
    compose.folder = compose.folder.rename(parent / compose.name)
    compose.dev()
    until(lambda: len(starts(compose)) > 1)
    assert starts(compose) == ["started", "started"]
    assert engine.cli("ps -aq").lines == []


def test_a_namesake_deletes_the_volumes_of_a_folder_that_has_gone_only_by_name(engine, compose):
    compose.define(top={"volumes": {"data": {}}}, db=SLEEPER | {"volumes": ["data:/data"]}, web=SLEEPER)
    compose("up -d")
    compose("down -t0")
    gone = compose.folder.rename(f"{compose.folder}-unmounted")
    namesake = Compose(engine.cluster, gone.with_name(f"other-{compose.name}") / compose.name)
    namesake.define(top={"volumes": {"data": {}}}, db=SLEEPER | {"volumes": ["data:/data"]})
    try:
        assert f"the project that was in {compose.folder}" in namesake("down -v", code=1).err
        assert f"{compose.name}_data" in engine.cli("volume ls -q").lines
        namesake(f"-p {compose.name} down -v")
        assert f"{compose.name}_data" not in engine.cli("volume ls -q").lines
    finally:
        gone.rename(compose.folder)


@pytest.mark.parametrize("verb", ["restart", "up -d", "down"])
def test_the_workloads_of_a_restored_snapshot_are_the_project(engine, compose, verb):
    cluster = engine.cluster
    compose.dev()
    assert cluster.sextant(f"snapshot save {compose.name}").code == 0
    compose("down")
    compose("up -d")
    until(lambda: len(starts(compose)) == 2)
    restored = cluster.sextant(f"snapshot restore -y {compose.name}", timeout=240)
    assert restored.code == 0, restored.err
    until(lambda: len(starts(compose)) == 3, 120)
    until(lambda: compose.states() == {"db": "running"})
    compose(verb)
    assert compose.states() == ({} if verb == "down" else {"db": "running"})
    assert len(engine.cli("ps -q").lines) == (verb == "up -d")
    until(lambda: starts(compose) == ["started"] * (3 if verb == "down" else 4))
