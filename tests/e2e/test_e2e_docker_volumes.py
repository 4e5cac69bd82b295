"""Volumes and bind mounts of the Engine API."""

import secrets
import sys
import tarfile
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.shutdown import stop_supervisor
from tests.support.clusters import needs_node, until
from tests.support.docker.client import tar_of
from tests.support.docker.images import IMAGE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]


@pytest.fixture
def name(docker):
    name = f"Data_{secrets.token_hex(4)}"
    yield name
    docker.ok("DELETE", f"/volumes/{name}", force="1")


def binds(*texts):
    return {"HostConfig": {"Binds": list(texts)}}


def test_a_volume_takes_an_archive_at_once_and_outlives_its_container(docker, name):
    container = docker.create("true", **binds(f"{name}:/data"))
    docker.ok("PUT", f"/containers/{container}/archive", tar_of({"a": b"kept"}), path="/data")
    refusal = docker.request("DELETE", f"/volumes/{name}", force="1")
    assert (refusal.status, refusal.message) == (409, f"remove {name}: volume is in use - [{container}]")
    docker.ok("DELETE", f"/containers/{container}", v="1")
    result = docker.run("cat /data/a; touch /data/b", **binds(f"{name}:/data:ro"))
    assert (result.out, result.code) == ("kept", 1)


def test_a_volume_is_a_claim_that_survives_a_kill_and_goes_with_its_data(docker, name):
    volume = docker.ok("POST", "/volumes/create", {"Name": name, "Labels": {"a b": "c"}})
    directory = Path(volume["Mountpoint"])
    container = docker.create("true", **binds(f"{name}:/data"))
    docker.restart_node()
    assert docker.ok("GET", f"/volumes/{name}") == volume
    assert docker.request("DELETE", f"/volumes/{name}").status == 409
    listing = docker.cluster.run(
        [sys.executable, "-m", "sextant", "get", "pvc", "-n", "sextant-docker", directory.name]
    )
    assert "Bound" in listing.out
    docker.ok("DELETE", f"/containers/{container}")
    docker.ok("DELETE", f"/volumes/{name}")
    assert docker.ok("POST", "/volumes/create", {"Name": name})["Mountpoint"] != str(directory)
    until(lambda: not directory.exists(), what="the data is deleted")


def test_backups_and_snapshots_have_a_volumes_files(docker, name, tmp_path):
    def sextant(*arguments):
        result = docker.cluster.sextant(*arguments, timeout=200)
        assert result.code == 0, result

    docker.run("echo before > /data/saved", **binds(f"{name}:/data"))
    (docker.cluster.data_dir / "not-backed-up.yaml").write_text("paths: [/]")  # the folders of other tests
    sextant("backup", str(tmp_path / "backup.tar.gz"))
    with tarfile.open(tmp_path / "backup.tar.gz") as archive:
        assert [archive.extractfile(one).read() for one in archive if one.name.endswith("/saved")] == [b"before\n"]
    sextant("snapshot save", "volumes")
    docker.run("echo after > /data/saved", **binds(f"{name}:/data"))
    docker.ok("DELETE", f"/volumes/{name}")
    sextant("snapshot restore -y", "volumes")
    until(docker.answers)
    assert docker.run("cat /data/saved", **binds(f"{name}:/data")).out == "before\n"


def test_only_an_empty_volume_gets_the_images_files(docker, name):
    assert docker.run("test -e /etc/passwd", **binds(f"{name}:/etc:nocopy")).code == 1
    docker.ok("DELETE", f"/volumes/{name}")
    assert docker.run("rm /etc/passwd", **binds(f"{name}:/etc")).code == 0
    assert docker.run("test -e /etc/passwd", **binds(f"{name}:/etc")).code == 1


def test_an_anonymous_volume_goes_with_its_last_user(docker):
    lender = docker.start("echo lent > /data/a", Volumes={"/data": {}})
    docker.wait(lender)
    route = f"/volumes/{docker.inspect(lender)['Mounts'][0]['Name']}"
    borrower = docker.start("grep lent /data/a && ! touch /data/b", HostConfig={"VolumesFrom": [f"{lender}:ro"]})
    assert docker.wait(borrower) == 0
    for container, status in ((lender, 200), (borrower, 404)):
        docker.ok("DELETE", f"/containers/{container}", v="1")
        assert docker.request("GET", route).status == status


def test_prune_spares_named_volumes_unless_asked_and_used_ones_always(docker, name):
    label = {"label": [name]}
    anonymous = docker.ok("POST", "/volumes/create", {"Labels": {name: ""}})["Name"]
    docker.ok("POST", "/volumes/create", {"Name": name, "Labels": {name: ""}})
    assert docker.ok("POST", "/volumes/prune", filters=label)["VolumesDeleted"] == [anonymous]
    container = docker.start("printf 12345 > /data/a", **binds(f"{name}:/data"))
    docker.wait(container)
    assert docker.ok("GET", "/volumes", filters=label | {"dangling": ["true"]})["Volumes"] == []
    assert docker.ok("POST", "/volumes/prune", filters=label | {"all": ["true"]})["VolumesDeleted"] == []
    docker.ok("DELETE", f"/containers/{container}")
    report = docker.ok("POST", "/volumes/prune", filters=label | {"all": ["true"]})
    assert report == {"VolumesDeleted": [name], "SpaceReclaimed": 5}


def test_a_subpath_must_exist_within_its_volume(docker, name, tmp_path):
    def mounting(path):
        return {"Mounts": [{"Type": "volume", "Source": name, "Target": "/part", "VolumeOptions": {"Subpath": path}}]}

    docker.run(f"mkdir /data/in; touch /data/in/a; ln -s {tmp_path} /data/out", **binds(f"{name}:/data"))
    assert docker.run("ls /part", HostConfig=mounting("in")).out == "a\n"
    for path in ("out", "missing"):
        container = docker.create("true", HostConfig=mounting(path))
        assert docker.request("POST", f"/containers/{container}/start").status >= 400
        docker.ok("DELETE", f"/containers/{container}")
    assert docker.run("ls /data /data/in", **binds(f"{name}:/data")).out.split() == [
        "/data:",
        "in",
        "out",
        "/data/in:",
        "a",
    ]


@pytest.mark.parametrize("kind", ["bind", "volume of a folder", "subpath"])
def test_a_source_that_the_container_swaps_for_a_link_leads_nowhere(docker, name, tmp_path, kind):
    project, outside = tmp_path / "project", tmp_path / "outside"
    (project / "a/b").mkdir(parents=True)
    outside.mkdir()
    device = project if kind == "subpath" else project / "a/b"
    options = {"type": "none", "o": "bind", "device": str(device)}
    docker.ok("POST", "/volumes/create", {"Name": name, "DriverOpts": options})
    inner = {
        "bind": {"Type": "bind", "Source": str(device), "BindOptions": {"CreateMountpoint": True}},
        "volume of a folder": {"Type": "volume", "Source": name},
        "subpath": {"Type": "volume", "Source": name, "VolumeOptions": {"Subpath": "a/b"}},
    }[kind]
    host_config = {"Binds": [f"{project}:/project"], "Mounts": [inner | {"Target": "/inner"}]}
    container = docker.start("sleep 600", HostConfig=host_config)

    def copy():
        return docker.request("PUT", f"/containers/{container}/archive", tar_of({"file": b""}), path="/inner").status

    try:
        assert copy() == 200
        assert docker.exec(container, f"mv /project/a /project/old && ln -s {outside} /project/a").code == 0
        assert copy() >= 400
        (outside / "b").mkdir()  # which the engine has not made either
        assert copy() >= 400
        assert docker.request("POST", f"/containers/{container}/restart", t=0).status >= 400
        assert copy() >= 400
        assert not any((outside / "b").iterdir())
    finally:
        docker.ok("DELETE", f"/containers/{container}", force="1")


def test_the_owners_link_is_followed_anew_at_each_start(docker, tmp_path):
    link = tmp_path / "current"
    for release in ("1", "2"):
        (tmp_path / release).mkdir()
    link.symlink_to("1")
    container = docker.start("sleep 600", **binds(f"{link}:/app", f"{tmp_path}:/all:ro"))
    link.unlink()
    link.symlink_to("2")
    docker.ok("PUT", f"/containers/{container}/archive", tar_of({"before": b""}), path="/app")
    docker.ok("POST", f"/containers/{container}/restart", t=0)
    docker.ok("PUT", f"/containers/{container}/archive", tar_of({"after": b""}), path="/app")
    assert docker.exec(container, "echo /all/?/* /app/*").out == "/all/1/before /all/2/after /app/after\n"
    docker.ok("DELETE", f"/containers/{container}", force="1")


def test_only_the_volumes_of_the_config_are_labelled_as_anonymous(docker):
    host_config = {"Binds": ["/b"], "Mounts": [{"Type": "volume", "Target": "/c"}]}
    container = docker.create("true", Volumes={"/a": {}}, HostConfig=host_config)
    routes = {mount["Destination"]: f"/volumes/{mount['Name']}" for mount in docker.inspect(container)["Mounts"]}
    labels = {path: docker.ok("GET", route)["Labels"] for path, route in routes.items()}
    docker.ok("DELETE", f"/containers/{container}", v="1")
    assert labels == {"/a": {"com.docker.volume.anonymous": ""}, "/b": None, "/c": None}
    assert {docker.request("GET", route).status for route in routes.values()} == {404}


def test_an_empty_exclusion_prunes_nothing(docker, name):
    docker.ok("POST", "/volumes/create", {"Name": name, "Labels": {name: ""}})
    filters = {"label": [name], "label!": [], "all": ["true"]}
    assert docker.ok("POST", "/volumes/prune", filters=filters)["VolumesDeleted"] == []


def test_down_unmounts_the_volumes_of_an_engine_that_has_stopped_first(docker, name):
    cluster = docker.cluster
    options = {"type": "tmpfs", "device": "tmpfs", "o": "size=1m"}
    docker.ok("POST", "/volumes/create", {"Name": name, "DriverOpts": options})
    container = docker.start("sleep 600", StopTimeout=0, **binds(f"{name}:/data"))
    layout = Layout(cluster.data_dir)
    stop_supervisor(layout, supervisor_pid(layout))
    assert name in cluster.run(["cat", "/proc/mounts"]).out
    cluster.stop()
    left = cluster.run(["grep", name, "/proc/mounts"]).out
    cluster.start("--only", "control-plane,node", "--node-name", "node-1")
    until(docker.answers)
    docker.ok("DELETE", f"/containers/{container}")
    assert left == ""


def test_removing_a_volume_of_a_folder_keeps_the_files(docker, name, tmp_path):
    options = {"type": "none", "o": "bind", "device": str(tmp_path)}
    docker.ok("POST", "/volumes/create", {"Name": name, "DriverOpts": options})
    docker.run("touch /etc/own", **binds(f"{name}:/etc"))
    docker.ok("DELETE", f"/volumes/{name}")
    assert {"own", "passwd"} <= {path.name for path in tmp_path.iterdir()}


def test_a_tmpfs_volume_is_shared_while_a_container_runs(docker, name):
    options = {"type": "tmpfs", "device": "tmpfs", "o": "size=1m,uid=7"}
    docker.ok("POST", "/volumes/create", {"Name": name, "DriverOpts": options})
    holder = docker.start("sleep 600", **binds(f"{name}:/data"))
    assert docker.run("touch /data/a; stat -c %u /data", **binds(f"{name}:/data")).out == "7\n"
    assert docker.run("ls /data", **binds(f"{name}:/data")).out == "a\n"
    docker.ok("DELETE", f"/containers/{holder}", force="1")
    assert docker.run("ls /data", **binds(f"{name}:/data")).out == ""


def test_only_binds_create_a_missing_source(docker, name, tmp_path):
    source = tmp_path / "new/folder"
    host_config = {"Binds": [f"{name}:/a"], "Mounts": [{"Type": "bind", "Source": str(source), "Target": "/b"}]}
    refusal = docker.request("POST", "/containers/create", {"Image": IMAGE, "HostConfig": host_config})
    assert refusal.status == 400
    assert refusal.message.endswith(f"bind source path does not exist: {source}")
    assert docker.request("GET", f"/volumes/{name}").status == 404
    docker.run("touch /b/file", **binds(f"{source}:/b"))
    assert (source / "file").exists()


def check_own_socket(docker):
    own = docker.cluster.data_dir / "run/docker.sock"
    mounts = binds("//var/run/docker.sock:/a", "/run/docker.sock:/b:ro", f"{own}:/c")
    assert docker.run("stat -Lc '%F %i' /a /b /c", **mounts).out == f"socket {own.stat().st_ino}\n" * 3


def test_dockers_socket_is_the_engines_own(docker):
    check_own_socket(docker)


def test_mounts_without_root(rootless_docker):
    check_own_socket(rootless_docker)
    test_only_an_empty_volume_gets_the_images_files(rootless_docker, "copied")
    test_a_tmpfs_volume_is_shared_while_a_container_runs(rootless_docker, "in-memory")
    test_a_subpath_must_exist_within_its_volume(rootless_docker, "parts", rootless_docker.cluster.data_dir)
    script = "hostname; grep /dev/shm /proc/mounts | grep -o size=1024k"
    result = rootless_docker.run(
        script, Hostname="a_b", HostConfig={"ShmSize": 1 << 20, "Memory": 1 << 26, "Init": True}
    )
    assert result.out == "a_b\nsize=1024k\n"


def test_a_backup_names_a_bind_mount(docker, tmp_path):
    (docker.cluster.data_dir / "not-backed-up.yaml").unlink(missing_ok=True)
    (folder := docker.cluster.root / "bound").mkdir()
    container = docker.start("sleep 600", **binds(f"{folder}:/data"))
    result = docker.cluster.sextant("backup", str(tmp_path / "backup.tar.gz"), timeout=200)
    docker.ok("DELETE", f"/containers/{container}?force=1")
    assert (result.code, f"the backup lacks '{folder}' of the container" in result.err) == (4, True), result
