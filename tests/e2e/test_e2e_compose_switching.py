"""Docker Compose, ``sextant compose`` and ``dev`` take turns with one project on Sextant's engine."""

import json
import shlex
import subprocess
import sys
import tarfile
import uuid

import pytest

from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import needs_node
from tests.support.peers import peer

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(600)]

SLEEPER = {"image": "busybox", "command": "sleep 1000", "stop_signal": "KILL"}
DATABASE = SLEEPER | {"volumes": ["data:/v/named", "/v/anonymous"]}
EVERYTHING = ["anonymous", "named"]
BOTH_ORDERS = pytest.mark.parametrize(("first", "second"), [("docker", "sextant"), ("sextant", "docker")])


class Project:
    def __init__(self, engine, folder):
        self.engine, self.folder, self.name = engine, folder, folder.name
        folder.mkdir(parents=True)
        self.define(db=DATABASE)

    def define(self, top=None, **services):
        document = {"services": services, "volumes": {"data": {}}} | (top or {})
        (self.folder / "compose.yaml").write_text(json.dumps(document))

    def __call__(self, tool, line, *variables, code=0):
        sextant = [sys.executable, "-m", "sextant"]
        programs = {"docker": [peer("docker-compose")], "sextant": [*sextant, "compose"], "dev": [*sextant, "dev"]}
        settings = {"DOCKER_BUILDKIT": "0", "SEXTANT_DATA_DIR": str(self.engine.cluster.data_dir)}
        command = ["env", f"--chdir={self.folder}", *variables, *programs[tool], *shlex.split(line)]
        done = self.engine.cluster.run(command, env=self.engine.variables | settings, stdin="", timeout=240)
        assert done.code == code, f"{tool} {line}\n{done.out}\n{done.err}"
        assert "data will be lost" not in done.out + done.err
        return done

    def write(self, tool, file="kept"):
        self(tool, f"exec -T db sh -c 'for folder in /v/*; do touch $folder/{file}; done'")

    def folders_with(self, tool, file="kept"):
        return sorted(line.split("/")[2] for line in self(tool, f"exec -T db find /v -name {file}").lines)

    def listed(self, path, **query):
        return self.engine.ok("GET", path, filters={"label": [f"com.docker.compose.project={self.name}"]}, **query)

    def containers(self):
        return {one["Names"][0].removeprefix(f"/{self.name}-"): one for one in self.listed("/containers/json", all="1")}

    def states(self):
        return {name: one["State"] for name, one in self.containers().items()}

    def volumes(self):
        return [one["Name"] for one in self.listed("/volumes")["Volumes"]]

    def mounts(self):
        return {one["Destination"]: one["Name"] for one in self.containers()["db-1"]["Mounts"]}


@pytest.fixture
def project(docker, tmp_path):
    project = Project(docker, tmp_path / f"p{uuid.uuid4().hex[:6]}")
    yield project
    project("sextant", "down -v -t0 --remove-orphans")


@pytest.fixture
def namesake(project, tmp_path):
    namesake = Project(project.engine, tmp_path / "other" / project.name)
    yield namesake
    namesake("sextant", "down -v -t0")


@BOTH_ORDERS
def test_a_switch_leaves_one_container_with_all_its_volumes(project, first, second):
    project(first, "up -d")
    project.write(first)
    mounts, [network] = project.mounts(), project.listed("/networks")
    for tool in (second, first, second):
        assert "warn" not in project(tool, "up -d").err.lower()
        assert project.states() == {"db-1": "running"}
        assert project.mounts() == mounts
        assert project.folders_with(tool) == EVERYTHING
    assert [one["Id"] for one in project.listed("/networks")] == [network["Id"]]
    project("sextant", "down -v")
    assert not {one["Name"] for one in project.engine.ok("GET", "/volumes")["Volumes"]} & set(mounts.values())


@BOTH_ORDERS
def test_each_acts_on_the_containers_of_the_other(project, first, second):
    talker = SLEEPER | {"command": "sh -c 'echo hello; exec sleep 1000'", "depends_on": ["db"]}
    project.define(db=DATABASE, web=talker, orphan=SLEEPER)
    project(first, "up -d")
    project.define(db=DATABASE, web=talker)
    before, mounts = project.containers(), project.mounts()
    assert sorted(project(second, "ps -q").lines) == sorted(one["Id"] for one in before.values())
    [row] = [row for row in json.loads(project(second, "ls --format json").out) if row["Name"] == project.name]
    assert (row["Status"], row["ConfigFiles"]) == ("running(3)", str(project.folder / "compose.yaml"))
    assert project(second, "volumes -q").lines == [f"{project.name}_data"]
    assert project(second, "logs web").lines == ["web-1  | hello"]
    project.write(second)
    project(second, "stop")
    assert project.states() == {"db-1": "exited", "web-1": "exited", "orphan-1": "running"}
    project(second, "start --wait")
    project(second, "restart")
    assert set(project.states().values()) == {"running"}
    assert project(second, "run --rm -T db ls /v/named").lines == ["kept"]
    project(second, "run --rm -T web true")
    assert project.mounts() == mounts
    project(second, "rm -sf web")
    assert project.states().keys() == {"db-1", "orphan-1"}
    project(second, "down -v --remove-orphans")
    assert (project.states(), project.listed("/networks")) == ({}, [])
    assert not {one["Name"] for one in project.engine.ok("GET", "/volumes")["Volumes"]} & set(mounts.values())
    project(first, "up -d")
    assert project.folders_with(first) == []


@BOTH_ORDERS
def test_down_removes_the_volume_of_a_project_that_the_other_has_taken_down(project, first, second):
    project(first, "up -d")
    project(first, "down")
    assert f"{project.name}_data Removed" in project(second, "down -v").err
    assert project.volumes() == []


def test_both_put_the_same_hash_on_networks_and_volumes(project):
    labels = {"z": "<a & b>", "a": "\u00e4\u2028\t", "empty": ""}
    pool = {"gateway": "10.99.0.1", "subnet": "10.99.0.0/24", "ip_range": "10.99.0.0/25"}
    networks = {
        "plain": {},
        "named": {"name": f"{project.name}-n", "attachable": True, "internal": True, "labels": labels},
        "fixed": {"ipam": {"config": [pool], "driver": "default"}, "driver": "bridge", "enable_ipv6": False},
        "tuned": {"driver_opts": {"com.docker.network.driver.mtu": 1400}, "internal": False, "x-note": 1},
    }
    volumes = {
        "data": {},
        "labelled": {"labels": labels, "driver": "local"},
        "memory": {"driver_opts": {"type": "tmpfs", "o": "size=1m", "device": "tmpfs"}},
    }
    service = SLEEPER | {"networks": list(networks), "volumes": [f"{key}:/{key}" for key in volumes]}
    project.define({"networks": networks, "volumes": volumes}, db=service)
    hashes = []
    for tool in ("docker", "sextant"):
        project(tool, "create")
        made = [*project.listed("/networks"), *project.listed("/volumes")["Volumes"]]
        hashes.append({one["Name"]: one["Labels"]["com.docker.compose.config-hash"] for one in made})
        project("sextant", "down -v")
        assert project.volumes() == []
    assert len(hashes[0]) == 7
    assert hashes[0] == hashes[1]


@pytest.mark.parametrize("steps", [["up -d"], ["up -d", "stop"]])
def test_dev_takes_over_from_docker_compose_and_back(project, steps):
    project("docker", steps[0])
    project.write("docker")
    for line in steps[1:]:
        project("docker", line)
    project("dev", "--once")
    assert project.states() == {}
    assert project.folders_with("sextant") == EVERYTHING
    project.write("sextant", "later")
    project("sextant", "down -t0")
    project("docker", "up -d")
    assert project.folders_with("docker", "later") == EVERYTHING
    project("dev", "--once")
    project("dev", "--delete --volumes --yes")
    project("docker", "up -d")
    assert project.folders_with("docker") == []


@pytest.mark.parametrize("maker", ["docker", "sextant"])
def test_dev_gets_the_volume_of_a_project_that_docker_compose_has_taken_down(project, maker):
    project(maker, "up -d")
    project.write("docker")
    project("docker", "down")
    project("dev", "--once")
    assert "named" in project.folders_with("sextant")
    services = project.engine.cluster.run([sys.executable, "-m", "sextant", "get", "services", "-A", "-o", "json"])
    assert "sextant.dev/dropped.v1" not in services.out
    project("sextant", "down -v -t0")
    project("docker", "up -d")
    assert project.folders_with("docker") == []


def stopped_workloads(project, last_release):
    """Make workloads with the last release's ``compose``, write to their volumes, and stop them."""
    variables = f"PYTHONPATH={last_release / 'src'}", "SEXTANT_COMPOSE_KUBERNETES=1"
    project("sextant", "up -d", *variables)
    project.write("sextant")
    project("sextant", "stop -t0", *variables)


def test_docker_compose_gets_the_data_of_stopped_workloads(project, last_release):
    stopped_workloads(project, last_release)
    project("docker", "up -d")
    assert project.folders_with("docker") == EVERYTHING
    project("docker", "down")


def test_running_containers_are_the_project_beside_stopped_workloads(project, last_release):
    project.define(db=DATABASE, web=SLEEPER)
    stopped_workloads(project, last_release)
    project("docker", "up -d")
    for line in ("run --rm -T db true", "start db", "restart db"):
        assert "also has workloads" in project("sextant", line).err
        assert project.states() == {"db-1": "running", "web-1": "running"}
    project("sextant", "up -d db")
    assert project.states() == {"db-1": "running", "web-1": "running"}
    assert (project("sextant", "ps").err, project.folders_with("sextant")) == ("", EVERYTHING)


@pytest.mark.parametrize("first", ["docker", "sextant", "dev"])
def test_a_moved_folder_is_adopted_at_once(project, tmp_path, first):
    project(first, "--once" if first == "dev" else "up -d")
    project.write("sextant")
    (tmp_path / "moved").mkdir()
    project.folder = project.folder.rename(tmp_path / "moved" / project.name)
    assert len(project("sextant", "ps -q").lines) == 1
    if first != "dev":
        project("sextant", "stop")
        assert project("sextant", "ps -q").lines == []
    project("sextant", "up -d")
    assert project.states() == {"db-1": "running"}
    assert project.folders_with("sextant") == EVERYTHING


@pytest.mark.parametrize("endings", [[], ["down"], ["down", "down -v"]])
def test_a_move_from_workloads_keeps_host_names_and_anonymous_volumes_once(project, last_release, endings):
    stopped_workloads(project, last_release)
    for line in endings:
        project("sextant", f"{line} -t0")
    for folders in (EVERYTHING, ["named"]):
        project("sextant", "up -d")
        assert project.states() == {"db-1": "running"}
        assert project.folders_with("sextant") == ([] if "down -v" in endings else folders)
        assert project("sextant", "exec db hostname").lines == ["db"]
        project("sextant", "down")


def test_any_user_writes_to_a_new_volume_at_a_path_that_the_image_lacks(project):
    project.define(db=DATABASE | {"user": "1234"}, root=SLEEPER | {"volumes": ["/new"]})
    project("sextant", "up -d")
    project.write("sextant")
    assert project.folders_with("sextant") == EVERYTHING
    assert project("sextant", "exec root stat -c %a /new").lines == ["755"]


def test_a_name_finds_a_project_of_docker_compose_without_its_files(project, tmp_path):
    project.name += "_a"
    project("docker", f"-p {project.name} up -d")
    project.folder = tmp_path
    assert len(project("sextant", f"-p {project.name} ps -q").lines) == 1
    project("sextant", f"-p {project.name} down -v")
    assert (project.states(), project.volumes(), project.listed("/networks")) == ({}, [], [])
    project.define(db=DATABASE)


def test_dev_sets_aside_the_files_of_docker_composes_container_that_has_a_socket(project):
    project("docker", "up -d")
    script = "import socket; socket.socket(socket.AF_UNIX).bind('socket')"
    process = project.engine.ok("GET", f"/containers/{project.name}-db-1/json")["State"]["Pid"]
    subprocess.run([sys.executable, "-c", script], cwd=f"/proc/{process}/root/tmp", check=True)
    project("docker", "exec -T db touch /tmp/note")
    project("dev", "--once")
    [archive] = project.engine.cluster.data_dir.glob(f"set-aside/*.{project.name}/*.tar")
    with tarfile.open(archive) as members:
        assert {"tmp/note", "tmp/socket"} & set(members.getnames()) == {"tmp/note"}


def test_another_folders_project_of_docker_compose_is_left_alone(project, namesake):
    project("docker", "up -d")
    project.write("docker")
    [theirs] = project.containers().values()
    assert namesake("sextant", "ps -q").lines == []
    namesake("sextant", "up -d")
    assert namesake.folders_with("sextant") == []
    assert len(project.listed("/networks")) == 2
    namesake("sextant", "down -v")
    assert [(one["Id"], one["State"]) for one in project.containers().values()] == [(theirs["Id"], "running")]
    project("docker", "down")
    namesake("sextant", "down -v")
    assert project("sextant", "run --rm -T db ls /v/named").lines == ["kept"]


def test_up_resolves_the_duplicate_that_0_4_0_has_made(project, sixth_release):
    released = f"PYTHONPATH={sixth_release / 'src'}"
    project("docker", "up -d")
    project.write("docker")
    project("docker", "stop")
    project("sextant", "up -d", released)
    [duplicate] = [one for name, one in project.containers().items() if name != "db-1"]
    project("sextant", "up -d")
    assert {name: one["Id"] for name, one in project.containers().items()} == {"db-1": duplicate["Id"]}
    assert project.folders_with("sextant") == ["named"]


@needs_buildah
def test_what_0_4_0_has_made_is_kept_and_suits_docker_compose(project, sixth_release):
    (project.folder / "Dockerfile").write_text("FROM busybox\nRUN echo $RANDOM$RANDOM >/built\n")
    project.define(db=DATABASE | {"build": ".", "image": f"{project.name}/api:2"})
    # That release would take an installed crun, which refuses hybrid cgroups.
    project("sextant", "up -d", f"PYTHONPATH={sixth_release / 'src'}", "BUILDAH_RUNTIME=runc")
    project.write("sextant")
    before = project.containers()["db-1"]["Id"]
    project.engine.restart_node()
    assert "warn" not in project("sextant", "up -d").err
    after = project.containers()["db-1"]
    assert (after["Id"], after["Image"]) == (before, f"{project.name}/api:2")
    assert "Network" not in project("docker", "up -d").err
    assert project.folders_with("docker") == EVERYTHING


@needs_buildah
@pytest.mark.parametrize("remover", ["rmi {}", "system prune -af", "docker", "sextant"])
@pytest.mark.parametrize("builder", ["docker", "sextant"])
def test_a_built_image_has_composes_name(project, builder, remover):
    name, engine = f"{project.name}-db", project.engine
    (project.folder / "Dockerfile").write_text(f"FROM busybox\nRUN echo {name} >/built\n")
    project.define(db={"build": ".", "command": "sleep 1000", "stop_signal": "KILL"})
    project(builder, "build")
    listed = engine.cli("images --format {{.Repository}}").lines
    assert name in listed
    assert not [one for one in listed if one.startswith("sextant.local/")]
    project(builder, "up -d")
    container = project.containers()["db-1"]
    assert container["Image"] == engine.ok("GET", f"/containers/{container['Id']}/json")["Config"]["Image"] == name
    assert engine.ok("GET", f"/images/{name}/json")["RepoTags"] == [f"{name}:latest"]
    project(builder, "down")
    if remover in ("docker", "sextant"):
        project(remover, "down --rmi local")
    else:
        assert engine.cli(remover.format(name)).code == 0
    assert engine.request("GET", f"/images/{container['ImageID']}/json").status == 404
    engine.pull_first_image()


@needs_buildah
def test_down_takes_composes_name_from_an_image_that_has_another(project):
    (project.folder / "Dockerfile").write_text(f"FROM busybox\nRUN echo {project.name} >/built\n")
    build = {"context": ".", "tags": [f"{project.name}-other:1"]}
    project.define(db={"build": build, "command": "sleep 1000", "stop_signal": "KILL"})
    project("sextant", "up -d")
    assert "in use" not in project("sextant", "down --rmi local").err
    assert project.engine.cli(f"images --format {{{{.Repository}}}} {project.name}*").lines == [f"{project.name}-other"]
    assert "Built" in project("sextant", "up -d").err


def test_without_root_a_moved_folder_and_a_switch_keep_the_data(rootless_docker):
    root = rootless_docker.cluster.root
    project = Project(rootless_docker, root / "here" / "shop")
    project("docker", "up -d")
    project.write("docker")
    project("sextant", "up -d")
    project.folder = project.folder.parent.rename(root / "there") / project.name
    for tool in ("sextant", "docker"):
        project(tool, "up -d")
        assert project.states() == {"db-1": "running"}
        assert project.folders_with(tool) == EVERYTHING
    project("sextant", "down -v")


@needs_buildah
def test_up_never_goes_back_to_a_build_that_docker_compose_has_replaced(project):
    project.define(db={"build": ".", "command": "sleep 1000", "stop_signal": "KILL"})
    for tool, line, text in (("sextant", "up -d", "a"), ("docker", "up -d --build", "b"), ("docker", "build", "c")):
        (project.folder / "Dockerfile").write_text(f"FROM busybox\nRUN echo {project.name}{text} >/built\n")
        project(tool, line)
        has_built = "Built" in project("sextant", "up -d").err
        assert project("sextant", "exec db cat /built").lines == [f"{project.name}{text}"]
        assert has_built == (line == "build")  # nothing shows from which folder that image is
