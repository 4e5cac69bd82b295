"""What an ordinary user's containers need beyond running: usage figures, owners of files and the machine's network."""

import contextlib
import io
import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.processes import descendants
from tests.support.clusters import Result, needs_node, until
from tests.support.docker.client import tar_of
from tests.support.docker.compose import owners
from tests.support.docker.compose.comparison import compare_without_root
from tests.support.docker.engines import Engine
from tests.support.ownership.machine import CURRENT, Machine, Releases, open_folder
from tests.support.peers import peer
from tests.support.rootless import OUTSIDE, USER

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(600), pytest.mark.xdist_group("docker")]


def sextant(engine: Engine, *words: str | Path, cwd: Path | None = None) -> Result:
    return owners.sextant(engine, cwd or engine.cluster.root, *map(str, words))


def as_user(engine: Engine, folder: Path, script: str) -> Result:
    return engine.cluster.run(["env", f"--chdir={folder}", "sh", "-ec", script])


@pytest.fixture
def folder(rootless_docker) -> Path:
    """An empty folder of the ordinary user."""
    path = Path(tempfile.mkdtemp(prefix="project", dir=rootless_docker.cluster.root))
    path.chmod(0o755)
    shutil.chown(path, USER, USER)
    return path


def test_usage_is_summed_from_a_containers_processes(rootless_docker):
    script = "sleep 600 & head -c 3000000 /dev/zero | tr '\\0' x | { read -r line; while :; do :; done; }"
    busy = rootless_docker.start(script, User="70")
    idle = rootless_docker.start("exec sleep 600")

    def sample(container):
        return rootless_docker.ok("GET", f"/containers/{container}/stats", stream="0")

    def pod_of_busy():
        summary = sextant(rootless_docker, "get", "--raw", "/api/v1/nodes/node-1/proxy/stats/summary")
        assert summary.code == 0, summary.err
        return max(json.loads(summary.out)["pods"], key=lambda pod: pod["cpu"]["usageCoreNanoSeconds"])

    try:
        until(lambda: sample(busy)["memory_stats"]["usage"] > 3_000_000)
        of_busy, of_idle = sample(busy), sample(idle)
        assert of_busy["cpu_stats"]["cpu_usage"]["total_usage"] > of_busy["precpu_stats"]["cpu_usage"]["total_usage"]
        assert of_idle["cpu_stats"]["cpu_usage"] == of_idle["precpu_stats"]["cpu_usage"]
        assert 0 < of_idle["memory_stats"]["usage"] < 3_000_000
        assert of_busy["pids_stats"]["current"] > of_idle["pids_stats"]["current"] == 1
        pod = pod_of_busy()
        for figures in (pod, *pod["containers"]):
            assert figures["cpu"]["usageCoreNanoSeconds"] > 10**8
            assert figures["memory"]["workingSetBytes"] > 3_000_000
    finally:
        for container in (busy, idle):
            rootless_docker.ok("DELETE", f"/containers/{container}", force=1)


def test_reclaim_gives_back_only_the_users_subordinate_ids(rootless_docker, folder):
    assert as_user(rootless_docker, folder, "mkdir project outside").code == 0
    script = """
        cd /w/project; mkdir -m 700 data; echo kept >data/file; ln -s ../outside link; touch ../outside/file nobodys
        ln -s ../outside/file file-link; ln -s ../../outside data/link
        chown -Rh 70:70 . ../outside; chown 65534:65534 nobodys; mkdir -p store/run; touch store/run/keeper.lock
        chown -R 70 store
    """
    assert rootless_docker.run(script, HostConfig={"Binds": [f"{folder}:/w"]}).code == 0
    project = folder / "project"
    for name, owner in {"roots": (0, 0), "strangers": (4321, 4321), "of-a-group": (folder.stat().st_uid, 4321)}.items():
        (project / name).touch()
        os.chown(project / name, *owner)
    (project / "mounted").mkdir()
    as_root = rootless_docker.cluster.prefix[:4]
    subprocess.run([*as_root, "mount", "--bind", folder / "outside", project / "mounted"], check=True)
    try:
        assert as_user(rootless_docker, project, "rm -r data").code != 0
        done = sextant(rootless_docker, "reclaim", "project", cwd=folder)
    finally:
        subprocess.run([*as_root, "umount", project / "mounted"], check=True)
    assert done.code == 0, done.err
    assert "mounted: it is a mount point" in done.err
    assert "store: it holds images and volumes" in done.err
    assert "7 of the files and folders" in done.err
    assert {(project / name).lstat().st_uid for name in (".", "data/file", "link", "nobodys")} == {folder.stat().st_uid}
    assert [(project / name).stat().st_gid for name in ("roots", "strangers", "of-a-group")] == [0, 4321, 4321]
    assert {(folder / name).stat().st_uid for name in ("outside", "outside/file", "project/store/run")} == {100069}
    assert as_user(rootless_docker, project, "cat data/file; rm -r data").out == "kept\n"
    for spelling in ("link", "link/", "link/.", "file-link"):
        assert "is a link" in sextant(rootless_docker, "reclaim", spelling, cwd=project).err


@pytest.mark.parametrize("command", ["compose config", "dev --once"])
def test_an_error_about_a_containers_file_leads_to_reclaim(rootless_docker, folder, command):
    script = "echo 'services: {a: {image: busybox}}' >/w/compose.yaml; umask 077; touch /w/.env; chown -R 70 /w"
    assert rootless_docker.run(script, HostConfig={"Binds": [f"{folder}:/w"]}).code == 0
    failed = sextant(rootless_docker, *command.split(), cwd=folder)
    assert f"reclaim {folder}' gives them back" in failed.err, failed.err


def test_reclaim_refuses_what_containers_need(rootless_docker, folder):
    script = "mkdir -m 700 /w/data; chown 70 /w/data; exec su postgres -c 'touch /w/data/ready; exec sleep 600'"
    container = rootless_docker.start(script, HostConfig={"Binds": [f"{folder}:/w"]})
    try:
        until((folder / "data/ready").exists)
        for used in (folder, folder / "data"):
            refused = sextant(rootless_docker, "reclaim", used)
            assert (refused.code, "has it at /w" in refused.err) == (1, True), refused.err
        assert (folder / "data").stat().st_uid == 100069
        refused = sextant(rootless_docker, "reclaim", rootless_docker.cluster.data_dir / "runtime")
        assert (refused.code, "holds images and volumes" in refused.err) == (1, True), refused.err
    finally:
        rootless_docker.ok("DELETE", f"/containers/{container}", force=1)
    assert sextant(rootless_docker, "reclaim", folder).code == 0
    assert "nothing in" in sextant(rootless_docker, "reclaim", folder).err


@pytest.mark.parametrize("as_workloads", [False, True], ids=["containers", "workloads"])
@pytest.mark.parametrize("seed", range(4))
def test_users_and_owners_are_as_on_docker_with_root(real_docker, rootless_docker, seed, as_workloads):
    differences = owners.compare(real_docker, rootless_docker, seed, as_workloads=as_workloads)
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("seed", range(3, 5))
def test_generated_compose_files_run_as_on_docker_with_root(real_docker, rootless_docker, seed):
    differences = compare_without_root(real_docker, rootless_docker, seed, builds=False)
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("user", ["70:70", "1000", "1234567:7654321"])
def test_a_container_keeps_its_user_and_writes_as_the_folders_owner(rootless_docker, folder, user):
    uid, gid = map(int, f"{user}:0".split(":")[:2])
    script = "touch /w/file /tmp/file; trap 'exit 0' TERM; sleep 600 & wait"
    settings = {"Binds": [f"{folder}:/w"], "Sysctls": {"net.core.somaxconn": "321"}}
    container = rootless_docker.start(script, User=user, HostConfig=settings, Hostname="own")
    look = "id -u; stat -c %u:%g /w/file /tmp/file /etc; cat /proc/sys/net/core/somaxconn; hostname; touch /etc/new"
    try:
        until((folder / "file").exists)
        assert ((folder / "file").owner(), (folder / "file").group()) == (USER, USER)
        assert rootless_docker.exec(container, "touch /w/roots", User="0").code == 0
        rootless_docker.ok("POST", f"/containers/{container}/restart", t=1)
        seen = rootless_docker.exec(container, look)
        assert seen.lines == [str(uid), f"{uid}:{gid}", f"{uid}:{gid}", "0:0", "321", "own"]
        assert "Permission denied" in seen.err
        rootless_docker.ok("PUT", f"/containers/{container}/archive", tar_of({"copied": b""}), path="/tmp")
        assert rootless_docker.exec(container, "stat -c %u:%g /tmp/copied").out == "0:0\n"
        with tarfile.open(
            fileobj=io.BytesIO(rootless_docker.request("GET", f"/containers/{container}/export").body)
        ) as tar:
            assert [tar.getmember(name).uid for name in ("tmp/file", "tmp/copied", "bin/busybox")] == [uid, 0, 0]
    finally:
        rootless_docker.ok("DELETE", f"/containers/{container}", force=1)


def test_a_running_service_never_loses_its_files_in_a_shared_volume(rootless_docker, folder):
    sleeper = {"image": "busybox", "command": "sleep 600", "stop_signal": "KILL", "user": "70"}
    services = {
        "worker": sleeper | {"volumes": ["shared:/tmp"]},
        "web": sleeper | {"volumes": ["shared:/tmp", "./missing:/w"], "depends_on": ["worker"]},
    }
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"shared": None}}))

    def compose(*words):
        return sextant(rootless_docker, "compose", *words, cwd=folder)

    def appends(service):
        return compose("exec", "-T", service, "sh", "-ec", "umask 077; echo x >>/tmp/file").code == 0

    try:
        assert compose("up", "--detach", "worker").code == 0
        assert appends("worker")
        binds = [f"{folder.name.lower()}_shared:/tmp", f"{folder}:/w"]
        assert rootless_docker.run("cat /tmp/file", User="70", HostConfig={"Binds": binds}).out == "x\n"
        assert appends("worker")
        for is_restarted in (True, False):
            started = compose("up", "--detach")
            assert (started.code, "worker-1 is restarted once" in started.err) == (0, is_restarted), started.err
            assert (appends("worker"), appends("web"), compose("exec", "web", "touch", "/w/f").code) == (True, True, 0)
            compose("down", "--volumes")
            shutil.rmtree(folder / "missing")
    finally:
        compose("down", "--volumes")


@pytest.mark.parametrize("start", ["compose --yes up --detach", "dev --once --yes"])
def test_a_service_with_a_folder_can_be_added_beside_a_running_one(rootless_docker, folder, start):
    sleeper = {"image": "busybox", "command": "sleep 600", "stop_signal": "KILL", "user": "70"}
    added = {
        "worker": sleeper | {"volumes": ["shared:/tmp"]},
        "web": sleeper | {"volumes": ["shared:/tmp", ".:/w"]},
        "admin": sleeper | {"volumes": ["shared:/tmp", ".:/w"], "user": "0"},
    }

    def run(service, script):
        done = sextant(rootless_docker, "compose", "exec", "-T", service, "sh", "-ec", script, cwd=folder)
        assert done.code == 0, done.err
        return done.out.split()

    services = {}
    try:
        for name, service in added.items():
            services[name] = service
            (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"shared": None}}))
            started = sextant(rootless_docker, *start.split(), cwd=folder)
            assert started.code == 0, started.err
            run(name, f"umask 077; echo {name} >>/tmp/file")
            assert run("worker", "cat /tmp/file") == list(services)
        run("web", "touch /w/file")
        assert (folder / "file").owner() == USER
        owners_seen = [run(name, "stat -c %u /tmp/file") for name in services]
        assert owners_seen == [["70"], ["70"], ["0"]], "both web's user and admin's root are the machine's user"
    finally:
        sextant(rootless_docker, "compose", "down", "--volumes", cwd=folder)


@pytest.mark.parametrize("start", ["compose --yes up --detach", "dev --once --yes"])
def test_a_kept_user_has_an_init_process_and_may_ping(rootless_docker, folder, start):
    service = {"image": "busybox", "command": "sleep 600", "user": "70", "init": True, "volumes": [".:/w"]}
    (folder / "compose.yaml").write_text(json.dumps({"services": {"a": service}}))
    look = """
        touch /w/file; sh -c 'sleep 0.1 &'; sleep 1; ps -o stat | grep -c Z
        [ $(pidof sleep) != 1 ] && echo has-init; ls /proc/1/root/ >/dev/null 2>&1 || echo closed
        cut -f 2 /proc/sys/net/ipv4/ping_group_range
    """
    started = sextant(rootless_docker, *start.split(), cwd=folder)
    try:
        assert started.code == 0, started.err
        seen = sextant(rootless_docker, "compose", "exec", "-T", "a", "sh", "-c", look, cwd=folder)
        assert seen.out.split() == ["0", "has-init", "closed", "65536"], seen.err
        assert (folder / "file").owner() == USER
    finally:
        sextant(rootless_docker, "compose", "down", cwd=folder)


@pytest.mark.parametrize("start", ["compose --yes up --detach", "dev --once --yes"])
def test_a_sharer_that_asks_for_raw_sockets_has_them(rootless_docker, folder, start):
    sharer = {"image": "busybox", "command": "sleep 600", "stop_signal": "KILL", "volumes": ["shared:/tmp"]}
    services = {
        "web": sharer | {"user": "70", "volumes": ["shared:/tmp", ".:/w"]},
        "plain": sharer,
        "probe": sharer | {"cap_add": ["NET_RAW"]},
    }
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"shared": None}}))

    def run(service, script):
        done = sextant(rootless_docker, "compose", "exec", "-T", service, "sh", "-ec", script, cwd=folder)
        assert done.code == 0, done.err
        return done.out.split()

    started = sextant(rootless_docker, *start.split(), cwd=folder)
    try:
        assert started.code == 0, started.err
        run("web", "touch /w/file; umask 077; echo web >/tmp/file")
        run("probe", "ping -c 1 127.0.0.1; echo probe >>/tmp/file")
        assert run("web", "cat /tmp/file") == ["web", "probe"]
        assert run("plain", "stat -c %u /tmp/file") == ["70"], "the default NET_RAW does not count"
    finally:
        sextant(rootless_docker, "compose", "down", "--volumes", cwd=folder)


@pytest.mark.parametrize("start", ["compose --yes up --detach", "dev --once --yes"])
def test_a_user_with_files_in_the_folder_keeps_them_and_is_led_to_reclaim(rootless_docker, folder, start):
    script = "mkdir -m 700 /w/own; mkdir -p /w/data/rows; chown -R 70 /w/own /w/data"
    assert rootless_docker.run(script, HostConfig={"Binds": [f"{folder}:/w"]}).code == 0
    sleeper = {"image": "busybox", "command": "sleep 600", "stop_signal": "KILL", "user": "70"}
    services = {
        "worker": sleeper | {"volumes": ["shared:/tmp"]},
        "web": sleeper | {"volumes": ["shared:/tmp", ".:/w"], "depends_on": ["worker"]},
        "db": sleeper | {"volumes": ["./data:/data"]},
    }
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"shared": None}}))
    started = sextant(rootless_docker, *start.split(), cwd=folder)
    try:
        assert (started.code, f"reclaim {folder}" in started.err) == (0, True), started.err
        assert sextant(rootless_docker, "compose", "exec", "web", "touch", "/w/own/file", cwd=folder).code == 0
        assert started.err.count(f"reclaim {folder}") == 1, "a folder that is all the service's needs no remedy"
    finally:
        sextant(rootless_docker, "compose", "down", "--volumes", cwd=folder)


UPGRADED_FILES = {
    "Dockerfile": """FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir /v && chown 1000:1000 /v
USER 1000:1000
""",
    "compose.yaml": """
services:
  web: {build: ., volumes: [".:/w", "shared:/v"], command: sleep 1000, stop_signal: KILL}
  worker: {build: ., volumes: ["shared:/v"], command: sleep 1000, stop_signal: KILL}
  pulled: {image: busybox, user: "70", volumes: [".:/w", "own:/tmp"], command: sleep 1000, stop_signal: KILL}
volumes: {shared: , own: }
""",
}


@pytest.mark.parametrize("start", ["compose --yes up --detach", "dev --once --yes"])
def test_services_keep_what_they_wrote_under_0_4_0(rootless_docker, start):
    with open_folder("releases-") as sources, open_folder("upgrade-") as root:
        machine = Machine(root, Releases(sources), "0.4.0", is_rootless=True)
        machine.project.mkdir(parents=True)
        for name, text in UPGRADED_FILES.items():
            (machine.project / name).write_text(text)
        shutil.copy("/bin/busybox", machine.project)
        machine.image_archive.write_bytes(rootless_docker.request("GET", "/images/busybox/get").body)

        writers = {"web": ("1000", "/v/web"), "worker": ("1000", "/v/worker"), "pulled": ("70", "/tmp/pulled")}

        def run(service, script):
            return machine.succeed("compose", "exec", "-T", service, "sh", "-ec", script).out.split()

        with machine.built():
            machine.install()
            assert "runs as root" in machine.succeed(*start.split(), BUILDAH_RUNTIME="runc").err
            for service, (_, place) in writers.items():
                run(service, f"umask 077; mkdir {place}; echo old >{place}/file")
            machine.release = CURRENT
            machine.succeed("down")
            machine.succeed("up", "--detach")
            if "compose" in start:
                machine.succeed("compose", "down")
            machine.succeed(*start.split())
            machine.succeed("compose", "restart", "pulled")  # a running container stays as it is
            for service, (uid, place) in writers.items():
                script = f"id -u; cd {place}; echo new >>file; touch more; cat file"
                assert run(service, script) == [uid, "old", "new"]
            run("worker", "touch /v/web/by-worker")
            for service in ("web", "pulled"):
                run(service, f"touch /w/{service}")
                assert (machine.project / service).owner() == USER


@contextlib.contextmanager
def serving(engine: Engine, address: str, port: int):
    with engine.cluster.running([sys.executable, "-u", "-m", "http.server", f"--bind={address}", str(port)]) as server:
        assert "Serving" in server.stdout.readline()
        yield


def fetches(port: int, host: str = "host.docker.internal") -> str:
    return f"(echo HEAD / HTTP/1.0; echo) | nc -w 5 {host} {port} | grep -q 200"


@pytest.mark.parametrize("start", ["compose --yes up --detach", "dev --once --yes"])
def test_host_gateway_reaches_the_machines_servers_but_not_its_loopback(rootless_docker, folder, start):
    (folder / "compose.yaml").write_text("""
        services:
          a: {image: busybox, command: sleep 600, stop_signal: KILL, extra_hosts: ["host.docker.internal:host-gateway"]}
    """)

    def succeeds(script):
        return sextant(rootless_docker, "compose", "exec", "a", "sh", "-c", script, cwd=folder).code == 0

    with serving(rootless_docker, "0.0.0.0", 18081), serving(rootless_docker, "127.0.0.1", 18082):
        started = sextant(rootless_docker, *start.split(), cwd=folder)
        try:
            assert (started.code, "host-gateway" in started.err) == (0, False), started.err
            assert (succeeds(fetches(18081)), succeeds(fetches(18082))) == (True, False)
        finally:
            sextant(rootless_docker, "compose", "down", cwd=folder)


def test_a_pod_reaches_the_loopback_port_that_the_policy_allows(rootless_docker, folder):
    (folder / "pod.yaml").write_text(f"""
apiVersion: v1
kind: ConfigMap
metadata: {{name: sextant-ports, namespace: kube-system}}
data: {{loopback: default 18083}}
---
apiVersion: v1
kind: Pod
metadata: {{name: local, annotations: {{sextant.dev/node-loopback-ports: "18083"}}}}
spec:
  restartPolicy: Never
  containers: [{{name: a, image: busybox, command: [sh, -c, "{fetches(18083, "127.0.0.1")}"]}}]
""")
    with serving(rootless_docker, "127.0.0.1", 18083):
        assert sextant(rootless_docker, "apply", "-f", folder / "pod.yaml").code == 0
        waited = sextant(rootless_docker, "wait", "pod/local", "--for=jsonpath={.status.phase}=Succeeded")
        sextant(rootless_docker, "delete", "-f", folder / "pod.yaml")
    assert waited.code == 0, waited.err


def test_the_engine_pushes_to_a_registry_on_the_machines_loopback(rootless_docker, folder):
    storage = {"filesystem": {"rootdirectory": str(folder / "storage")}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": "127.0.0.1:15000"}}
    (folder / "registry.yaml").write_text(json.dumps(settings))
    with rootless_docker.cluster.running([peer("docker-registry"), "serve", str(folder / "registry.yaml")]):
        until(lambda: rootless_docker.cluster.run(["curl", "-sf", "http://127.0.0.1:15000/v2/"]).code == 0)
        name = "localhost:15000/own"
        for command in (f"tag busybox {name}", f"push {name}", f"rmi {name}", f"pull {name}"):
            done = rootless_docker.cli(command)
            assert done.code == 0, done.err


def test_slirp4netns_is_started_again_and_its_loss_is_reported(rootless_docker):
    keeper = int((rootless_docker.cluster.data_dir / "run/keeper.lock").read_text())
    (slirp,) = (pid for pid in descendants([keeper]) if Path(f"/proc/{pid}/comm").read_text() == "slirp4netns\n")
    parent = int(Path(f"/proc/{slirp}/status").read_text().partition("PPid:")[2].split()[0])
    ports = {"PortBindings": {"80/tcp": [{"HostPort": "18084"}]}}
    script = "echo served >/tmp/index.html; exec httpd -f -h /tmp"
    container = rootless_docker.start(script, HostConfig=ports, ExposedPorts={"80/tcp": {}})
    try:
        os.kill(parent, signal.SIGSTOP)
        try:
            os.kill(slirp, signal.SIGKILL)
            until(lambda: "not ready: containers reach no other network" in sextant(rootless_docker, "status").out)
            assert "slirp4netns does not run" in " ".join(sextant(rootless_docker, "doctor").out.split())
        finally:
            os.kill(parent, signal.SIGCONT)
        with serving(rootless_docker, "0.0.0.0", 18085):
            until(lambda: rootless_docker.exec(container, fetches(18085, OUTSIDE)).code == 0)
        assert rootless_docker.cluster.run(["curl", "-s", "http://127.0.0.1:18084/"]).out == "served\n"
        assert sextant(rootless_docker, "status").code == 0
    finally:
        rootless_docker.ok("DELETE", f"/containers/{container}", force=1)


def test_dev_says_why_it_cannot_give_port_80(rootless_docker, folder):
    web = {"image": "busybox", "command": "httpd -f -p 80", "stop_signal": "KILL", "ports": ["80:80"]}
    (folder / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))
    try:
        refused = sextant(rootless_docker, "dev", "--once", cwd=folder)
        assert (refused.code, "port 80, as the cluster runs without root" in refused.err) == (1, True), refused.err
        moved = sextant(rootless_docker, "dev", "--once", "--any-port", cwd=folder)
        assert (moved.code, "localhost:8080" in moved.out + moved.err) == (0, True), moved.err
    finally:
        sextant(rootless_docker, "dev", "--delete", cwd=folder)
