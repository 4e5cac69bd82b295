"""The engine's containers and volumes in a project's namespace, and how its pods stand among the node's others."""

import errno
import json
import os
import secrets
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.cgroups import shares_to_weight
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, REQUEST_ANNOTATION, state_of
from sextant._systems.containers.runtime.spec.shared_folders import FOREIGN_IDS
from tests.support.clusters import needs_node, until
from tests.support.docker.client import Client
from tests.support.docker.images import IMAGE
from tests.support.peers import peer

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]
OWNER = 1000
CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


class Project:
    def __init__(self, docker):
        self.docker = docker
        self.namespace = f"shop-{secrets.token_hex(3)}"
        self.place = {"Namespace": self.namespace, "Project": "shop"}
        self.volume_name = f"{self.namespace}_data"
        self.kubectl("create", "namespace", self.namespace)

    def kubectl(self, *arguments, stdin=""):
        cluster = self.docker.cluster
        options = [f"--kubeconfig={cluster.data_dir}/kubeconfig", f"--namespace={self.namespace}"]
        result = cluster.run([str(peer("kubectl")), *options, *arguments], stdin=stdin)
        assert result.code == 0, result.err
        return result.out

    def get(self, *arguments):
        return json.loads(self.kubectl("get", *arguments, "-ojson"))

    def apply(self, kind, name, spec, **metadata):
        obj = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}
        self.kubectl("apply", "-f-", stdin=json.dumps(obj))

    def settings(self, *binds, within=None, **host_config):
        mounts = {text.split(":")[1]: {"Within": str(within)} for text in binds if within}
        extension = self.place | {"PodLabels": {"app.kubernetes.io/name": "web"}, "Mounts": mounts}
        return {"Sextant": extension, "StopTimeout": 0, "HostConfig": {"Binds": list(binds), **host_config}}

    def pods(self, container):
        return self.get("pods", f"-l{CONTAINER_LABEL}={container[:12]}")["items"]

    def pod_when(self, container, holds):
        return until(lambda: next((pod for pod in self.pods(container) if holds(state_of(pod))), None))

    def volume(self, **extension):
        body = {"Name": self.volume_name, "Sextant": self.place | {"Claim": "data"} | extension}
        return self.docker.request("POST", "/volumes/create", body)

    def run_pod(self, script, volume, **metadata):
        """Run an ordinary pod to its end, with a volume at /data, and return its log."""
        name = f"pod-{secrets.token_hex(3)}"
        container = {"name": "a", "image": IMAGE, "imagePullPolicy": "Never", "command": ["sh", "-c", script]}
        container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
        spec = {"containers": [container], "volumes": [{"name": "data", **volume}], "restartPolicy": "Never"}
        self.apply("Pod", name, spec, **metadata)
        until(lambda: self.get("pod", name)["status"]["phase"] in ("Succeeded", "Failed"))
        return self.kubectl("logs", name)

    def remove(self):
        for container in self.docker.ok("GET", "/containers/json", all=1):
            if container.get("Sextant", {}).get("Namespace") == self.namespace:
                self.docker.ok("DELETE", f"/containers/{container['Id']}", force=1)
        self.kubectl("delete", "namespace", self.namespace, "--wait=false", "--ignore-not-found")


@pytest.fixture
def shop(docker):
    project = Project(docker)
    yield project
    project.remove()


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "project").mkdir()
    (tmp_path / "project").chmod(0o755)
    os.chown(tmp_path / "project", OWNER, OWNER)
    return tmp_path / "project"


def test_the_pod_shows_settings_and_state_and_reserves_nothing(docker, shop):
    settings = shop.settings(Memory=1 << 42, MemoryReservation=1 << 41, PortBindings={"80/tcp": [{"HostPort": ""}]})
    settings["Env"] = ["A=$(B)", "größe=1", f"LONG={'x' * 100_000}"]
    settings["Healthcheck"] = {"Test": ["CMD-SHELL", "echo no; false"], "Interval": 10**9, "StartPeriod": 10**12}
    container = docker.start("sleep 600", ExposedPorts={"80/tcp": {}}, **settings)
    pod = shop.pod_when(container, lambda state: state.health_output == "no\n")
    [shown], state = pod["spec"]["containers"], state_of(pod)
    assert {"name": "A", "value": "<hidden>"} in shown["env"]
    assert shown["resources"]["requests"] == {"memory": "0"}
    assert shown["resources"]["limits"].keys() == {"memory"}
    assert docker.exec(container, 'echo "$A ${#LONG}"').out == "$(B) 100000\n"
    network = docker.inspect(container)["NetworkSettings"]
    assert (state.status, state.health) == ("running", "starting")
    assert state.networks["bridge"].address == network["IPAddress"]
    assert (state.ports[0].published, state.ports[0].target) == (int(network["Ports"]["80/tcp"][0]["HostPort"]), 80)


def test_a_failed_runs_pod_stays_until_the_next_run_ends(docker, shop):
    script = "test -e /ran && exec sleep 600; touch /ran; echo broken; exit 3"
    container = docker.start(script, **shop.settings(RestartPolicy={"Name": "always"}))
    failed = shop.pod_when(container, lambda state: state.is_earlier_run)
    assert shop.kubectl("logs", failed["metadata"]["name"]) == "broken\n"
    docker.ok("POST", f"/containers/{container}/stop")
    until(lambda: [state_of(pod).is_stopped_by_user for pod in shop.pods(container)] == [True])


def test_a_placeholder_takes_requests_and_a_copy_gets_neither_those_nor_hooks(docker, shop):
    container = docker.create("sleep 600", **shop.settings())
    placeholder = shop.pod_when(container, lambda state: state.status == "created")
    shop.kubectl(
        "annotate", "pod", placeholder["metadata"]["name"], REQUEST_ANNOTATION + '={"id":"1","action":"start"}'
    )
    pod = shop.pod_when(container, lambda state: (state.answer.id, state.status) == ("1", "running"))
    request = {REQUEST_ANNOTATION: '{"id":"2","action":"stop"}'}
    shop.apply("Pod", "copy", pod["spec"], labels=pod["metadata"]["labels"], annotations=request)
    until(lambda: "only 'docker start' can start this pod" in shop.kubectl("get", "events"))
    assert docker.inspect(container)["State"]["Running"]


def test_a_claim_is_adopted_with_its_data_and_kept_while_a_pod_has_it(docker, shop):
    assert shop.volume(External=True).status == 404
    shop.apply("PersistentVolumeClaim", "data", CLAIM_SPEC)
    shop.run_pod("echo kept > /data/a", {"persistentVolumeClaim": {"claimName": "data"}})
    route = f"/volumes/{shop.volume_name}"
    assert shop.volume().json["Sextant"]["Claim"] == "data"
    assert shop.volume(Claim="other").status == 409
    assert f"in use - [{shop.namespace}/pod-" in docker.request("DELETE", route).message
    shop.kubectl("delete", "pods", "--all")
    docker.ok("DELETE", route, keepClaim=1)
    assert shop.volume(External=True).status == 201
    docker.ok("DELETE", route)
    directory = Path(shop.volume().json["Mountpoint"])
    assert docker.run("cat /data/a", **shop.settings(f"{shop.volume_name}:/data")).out == "kept\n"
    docker.ok("DELETE", route)
    until(lambda: not directory.exists())


def test_a_claim_whose_folder_is_lost_does_not_start_empty(docker, shop):
    Path(shop.volume().json["Mountpoint"]).rename(saved := docker.cluster.root / shop.namespace)
    directory = docker.ok("GET", f"/volumes/{shop.volume_name}")["Mountpoint"]
    docker.ok("DELETE", f"/volumes/{shop.volume_name}", keepClaim=1)
    assert "restore a backup" in shop.volume().message
    saved.rename(directory)
    assert shop.volume().status == 201


def test_a_twin_has_the_originals_files_and_holds_them(docker, shop, request):
    other = Project(docker)
    request.addfinalizer(other.remove)
    directory = shop.volume().json["Mountpoint"]
    original = shop.get("pv", Path(directory).name)
    twin = f"{Path(directory).name}.{other.namespace}"
    spec = {"claimRef": {"namespace": other.namespace, "name": "data"}, "persistentVolumeReclaimPolicy": "Retain"}
    mark = {"sextant.dev/same-volume": Path(directory).name}
    other.apply("PersistentVolume", twin, original["spec"] | spec, annotations=mark)
    other.apply("PersistentVolumeClaim", "data", CLAIM_SPEC | {"volumeName": twin})
    assert other.volume(External=True).json["Mountpoint"] == directory
    docker.wait(docker.start("touch /data/a", **other.settings(f"{other.volume_name}:/data")))
    assert Path(directory, "a").exists()
    assert docker.request("DELETE", f"/volumes/{shop.volume_name}").status == 409


def test_a_deleted_namespace_stops_its_containers_until_it_is_made_again(docker, shop):
    shop.volume()
    settings = shop.settings(f"{shop.volume_name}:/etc", RestartPolicy={"Name": "always"})
    container = docker.start("echo run >> /runs; exec sleep 600", **settings)
    shop.kubectl("delete", "namespace", shop.namespace)
    until(lambda: docker.inspect(container)["State"]["Status"] == "exited")
    assert docker.request("GET", f"/volumes/{shop.volume_name}").status == 404
    assert "no such volume" in docker.request("POST", f"/containers/{container}/start").message
    shop.kubectl("create", "namespace", shop.namespace)
    assert shop.volume().status == 201
    docker.ok("POST", f"/containers/{container}/start")
    until(lambda: docker.exec(container, "ls /etc/passwd; cat /runs").out == "/etc/passwd\nrun\nrun\n")


def test_volumes_and_sockets_outlast_lost_records_and_the_nodes_process(docker, shop, folder):
    options = {"type": "none", "o": "bind", "device": str(folder)}
    bodies = [{"Name": "labelled", "Labels": {"a": "b"}}, {"Name": "of-folder", "DriverOpts": options}]
    docker.run("echo kept > /data/a", HostConfig={"Binds": ["uncopied:/data"]})
    for copy in docker.cluster.data_dir.glob("runtime/docker/volumes.v1/*"):
        if b"uncopied" in copy.read_bytes():
            copy.unlink()
    volumes = [shop.volume().json, *(docker.ok("POST", "/volumes/create", body) for body in bodies)]
    settings = shop.settings(f"{docker.socket}:/engine.sock")
    settings["Sextant"]["SocketViews"] = ["/view.sock"]
    container = docker.start("sleep 600", Env=["PASSWORD=s3cret"], **settings)
    stranger = docker.create(Labels={"sextant.dev/project": "shop", "sextant.dev/project-namespace": shop.namespace})
    shop.kubectl("delete", "secrets", "-nsextant-docker", "-lsextant.dev/docker-record=volume")
    docker.restart_node()

    assert [docker.ok("GET", f"/volumes/{volume['Name']}") for volume in volumes] == volumes
    assert docker.run("cat /data/a", HostConfig={"Binds": ["uncopied:/data"]}).out == "kept\n"
    root = f"/proc/{docker.inspect(container)['State']['Pid']}/root"
    engine, view = (Client(Path(f"{root}{Path(root, name).readlink()}")) for name in ("engine.sock", "view.sock"))
    assert [one["Id"] for one in view.ok("GET", "/containers/json", all=1)] == [container]
    assert "s3cret" not in json.dumps(view.inspect(container))
    engine.ok("DELETE", f"/containers/{stranger}")
    for name in ("labelled", "of-folder", "uncopied"):
        engine.ok("DELETE", f"/volumes/{name}")


def test_a_projects_files_have_dockers_owners_and_give_no_privileges(docker, shop, folder):
    settings = shop.settings(f"{folder}:/app", f"{folder}/new:/new", within=folder, Tmpfs={"/app/cache": ""})
    script = "stat -c %u /app; touch /app/a; chown 33 /app/a; chmod u+s /app/a || mknod /app/b c 1 3 || echo refused"
    assert docker.run(script, **settings).out == f"{OWNER}\nrefused\n"
    assert {path.name: path.stat().st_uid for path in folder.iterdir()} == {"a": 33, "new": OWNER, "cache": OWNER}
    assert docker.run("touch /new/b", User="472:472", **settings).code == 0
    assert (folder / "new/b").stat().st_uid == OWNER


@pytest.mark.parametrize("first", ["pod", "container"])
def test_a_databases_folder_keeps_its_owner_between_pods_and_containers(docker, shop, folder, first):
    def in_pod(script):
        mark = {"sextant.dev/shared-folders": "data"}
        return shop.run_pod(script, {"hostPath": {"path": str(folder)}}, annotations=mark)

    def in_container(script):
        return docker.run(script, **shop.settings(f"{folder}:/data", within=folder)).out

    one, other = (in_pod, in_container) if first == "pod" else (in_container, in_pod)
    one("mkdir -m 700 /data/db; touch /data/db/a; chown -R 999:999 /data/db")
    assert other("cd /data/db; touch b; chown 999:999 b; stat -c %u:%g . a").split() == ["999:999"] * 2
    assert one("stat -c %u:%g /data/db/b") == "999:999\n"
    assert (folder / "db/b").stat().st_uid == (FOREIGN_IDS.start + 999 if first == "pod" else 999)


@pytest.mark.parametrize("is_of_project", [True, False])
def test_a_link_of_one_container_does_not_redirect_anothers_mount(docker, shop, folder, is_of_project):
    (outside := folder.with_name("outside")).mkdir()
    (folder / "part").mkdir()
    settings = shop.settings(f"{folder}/part:/part", within=folder if is_of_project else None)
    earlier = docker.create("touch /part/a", **settings)
    writer = docker.start(f"rmdir /app/part; ln -s {outside} /app/part", **shop.settings(f"{folder}:/app"))
    docker.wait(writer)
    assert docker.request("POST", "/containers/create", {"Image": IMAGE, **settings}).status == 403
    docker.ok("DELETE", f"/containers/{writer}")
    assert f"{folder}/part" in docker.request("POST", f"/containers/{earlier}/start").message
    assert not any(outside.iterdir())


@pytest.mark.parametrize("options", [[], ["seccomp=unconfined"]])
def test_a_writable_folder_hides_the_calls_whose_mode_no_filter_sees(docker, shop, folder, options):
    settings = shop.settings(f"{folder}:/data", within=folder)
    settings["HostConfig"]["SecurityOpt"] = options
    settings["HostConfig"]["Binds"] += [
        f"{path}:{path}:ro" for path in ("/usr", "/lib", "/lib64") if Path(path).exists()
    ]
    io_uring_setup, openat2 = 425, 437
    script = f"perl -le 'for ({io_uring_setup}, {openat2}) {{ syscall $_, 0, 0, 0, 0; print $! + 0 }}'"
    assert docker.run(script, **settings).out.split() == [str(errno.ENOSYS)] * 2


def test_shifted_ids_are_found_deep_in_a_large_folder(docker, shop, folder):
    for number in range(4400):
        (folder / str(number % 25) / str(number)).mkdir(parents=True)
    (data := folder / "0/0/db").mkdir()
    os.chown(data, FOREIGN_IDS.start + 999, FOREIGN_IDS.start + 999)

    def seen_owner():
        return int(docker.run("stat -c %u /data/0/0/db", **shop.settings(f"{folder}:/data", within=folder)).out)

    assert [seen_owner(), seen_owner()] == [999, 999]
    os.chown(data, OWNER, OWNER)
    assert seen_owner() == OWNER


def test_a_project_is_written_without_root(rootless_docker):
    docker = rootless_docker
    folder = docker.cluster.root / "written"
    docker.cluster.run(["mkdir", str(folder)])
    settings = {"Sextant": {"Namespace": "default", "Project": "shop", "Mounts": {"/new": {"Within": str(folder)}}}}
    assert docker.run("touch /new/a", HostConfig={"Binds": [f"{folder}/new:/new"]}, **settings).code == 0
    assert (folder / "new/a").stat().st_uid == folder.stat().st_uid


def test_cpu_shares_count_beside_the_classes_of_pods_and_limits_can_grow(docker, shop):
    container = docker.start("sleep 600", **shop.settings(CpuShares=512, Memory=16 << 20))
    lines = Path(f"/proc/{docker.inspect(container)['State']['Pid']}/cgroup").read_text().splitlines()
    groups = {name: Path(line.split(":")[2]).parent for line in lines for name in line.split(":")[1].split(",")}

    def has_shares(shares):
        if "cpu" in groups:
            return int(Path(f"/sys/fs/cgroup/cpu{groups['cpu']}/cpu.shares").read_text()) == shares
        return int(Path(f"/sys/fs/cgroup{groups['']}/cpu.weight").read_text()) == shares_to_weight(shares)

    assert (groups.get("cpu") or groups[""]).parent.name not in ("besteffort", "burstable")
    assert has_shares(512)
    docker.ok("POST", f"/containers/{container}/update", {"CpuShares": 2048, "Memory": 1 << 28, "MemorySwap": 1 << 29})
    assert has_shares(2048)
    assert docker.exec(container, "dd if=/dev/zero of=/dev/null bs=64M count=1").code == 0
