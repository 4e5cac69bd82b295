"""The lifecycle of containers: failed starts, events, restart policies, and what crashes and restores leave."""

import json
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from sextant._shared.foundation.clock import SystemClock
from tests.support.clusters import Kubectl, needs_node, until
from tests.support.docker.client import tar_of
from tests.support.docker.engines import our_engine
from tests.support.docker.images import IMAGE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]

SERVER = "trap 'exit 0' TERM; echo run >>/runs; sleep 3600 & wait"
DOCKERFILE = f"FROM {IMAGE}\nCOPY text /\n"
ABSENT_SOURCE = {"Type": "bind", "Source": "/absent", "Target": "/data"}
UP = ("--only", "control-plane,node", "--node-name", "node-1")


def policy(name, retries=0):
    return {"RestartPolicy": {"Name": name, "MaximumRetryCount": retries}}


def on_bridge(**endpoint):
    return {"EndpointsConfig": {"bridge": endpoint}}


def state(docker, container):
    return docker.inspect(container)["State"]


def reach(docker, container, status):
    until(lambda: state(docker, container)["Status"] == status, what=f"the container is {status}")


def has_run(docker, container, times):
    reach(docker, container, "running")
    until(lambda: docker.exec(container, "cat /runs").out == "run\n" * times, what=f"/runs has {times} lines")


def actions(docker, container):
    filters = {"container": [container], "type": ["container"]}
    events = docker.request("GET", "/events", since=1, until=SystemClock().now(), filters=filters).documents
    return [event["Action"] for event in events if not event["Action"].startswith("exec_")]


def pods_of(container):
    return f"pods -l sextant.dev/docker-container={container[:12]}"


def why(docker, namespace="sextant-docker", *target):
    result = docker.cluster.run([sys.executable, "-m", "sextant", "why", "-n", namespace, *target])
    assert result.out, result.err
    return " ".join(result.out.split())


def compose(docker, text, *arguments):
    """Run a command on the project ``shop``, whose image has ``text`` in /text."""
    folder = docker.cluster.root / "shop"
    folder.mkdir(exist_ok=True)
    service = {"build": ".", "command": ["sh", "-c", SERVER]}
    services = {"web": service | {"restart": "always"}, "worker": service}
    (folder / "compose.yaml").write_text(json.dumps({"services": services}))
    (folder / "Dockerfile").write_text(DOCKERFILE)
    (folder / "text").write_text(text)
    command = [sys.executable, "-m", "sextant", "compose", "-f", str(folder / "compose.yaml"), *arguments]
    result = docker.cluster.run(command, env={"SEXTANT_DATA_DIR": str(docker.cluster.data_dir)})
    assert result.code == 0, result.err


def build(docker, text):
    dockerfile = DOCKERFILE.encode() + b"ENV TEXT=%b OWN=image %b=only\nWORKDIR /%b\n" % (text, text, text)
    docker.ok("POST", "/build", tar_of({"Dockerfile": dockerfile, "text": text}), t="built")


def kubectl_of(docker):
    return Kubectl(docker.cluster, "sextant-docker")


def test_a_container_keeps_its_files_through_its_life_and_reports_each_step(docker):
    container = docker.start(SERVER, HostConfig=policy("always"))
    path = f"/containers/{container}"
    has_run(docker, container, 1)
    assert docker.exec(container, "test -f /.dockerenv").code == 0
    steps = {"start": 304, "pause": 204, "unpause": 204, "restart": 204}
    assert {step: docker.request("POST", f"{path}/{step}").status for step in steps} == steps
    has_run(docker, container, 2)
    assert docker.request("DELETE", path).status == 409
    docker.ok("POST", f"{path}/rename", name=f"Renamed_{container[:8]}")
    docker.ok("POST", f"{path}/kill")
    assert state(docker, container)["ExitCode"] == 137
    assert docker.request("POST", f"{path}/stop").status == 304
    docker.ok("DELETE", f"/containers/Renamed_{container[:8]}")
    expected = "create start pause unpause kill die stop start restart rename kill die destroy"
    assert " ".join(actions(docker, container)) == expected
    until(lambda: not kubectl_of(docker).get(pods_of(container))["items"])
    until(lambda: not (docker.cluster.data_dir / "runtime/docker/containers" / container).exists())


def test_wait_answers_with_its_headers_before_the_start_and_with_the_code_after_the_removal(docker):
    container = docker.create("exit 7", HostConfig={"AutoRemove": True})
    with docker.stream("POST", f"/containers/{container}/wait", condition="removed") as response:
        docker.ok("POST", f"/containers/{container}/start")
        assert response.read() == b'{"StatusCode":7}\n'
    assert docker.request("GET", f"/containers/{container}/json").status == 404


@pytest.mark.parametrize(
    ("config", "status", "code", "text"),
    [
        ({"Cmd": ["missing"]}, 400, 127, "executable file not found"),
        ({"Cmd": ["/etc"]}, 400, 126, "permission denied"),
        ({"HostConfig": {"Binds": ["/etc:/etc/passwd:ro"]}}, 400, 127, "not a directory"),
        ({"User": "stranger"}, 500, 128, "stranger"),
    ],
)
def test_a_failed_start_names_its_cause(docker, config, status, code, text):
    container = docker.create(**config)
    reply = docker.request("POST", f"/containers/{container}/start")
    assert text in reply.message
    assert reply.status == status
    assert [state(docker, container)[key] for key in ("Status", "ExitCode")] == ["created", code]
    docker.ok("DELETE", f"/containers/{container}")


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/containers/absent/update", [1], 400),
        ("/containers/absent/update", {"Memory": 1}, 400),
        ("/containers/absent/update", {"CpusetCpus": "x"}, 400),
        ("/containers/absent/exec", {"Cmd": 1}, 400),
        ("/exec/absent/start", {"Tty": 1}, 400),
        ("/networks/absent/connect", {"Container": 1}, 400),
        ("/commit?container=absent", {"Labels": 1}, 400),
        ("/commit?container=absent", [], 400),
        ("/containers/create", {"Image": "absent", "HostConfig": {"LogConfig": {"Type": "absent"}}}, 404),
        ("/containers/create", {"Image": IMAGE, "HostConfig": {"LogConfig": {"Type": "absent"}}}, 400),
        ("/containers/create", {"Image": "absent", "HostConfig": {"SecurityOpt": ["x"]}}, 404),
        ("/containers/create", {"Image": IMAGE, "HostConfig": {"SecurityOpt": ["x"]}}, 500),
        ("/containers/create", {"Image": "absent", "HostConfig": {"Mounts": [ABSENT_SOURCE]}}, 400),
        ("/containers/create", {"Image": "absent", "HostConfig": {"PidMode": "container:absent"}}, 404),
        ("/containers/create", {"Image": IMAGE, "HostConfig": {"IpcMode": f"container:{'a' * 64}"}}, 400),
        ("/containers/create", {"Image": "absent", "NetworkingConfig": on_bridge(Aliases=1)}, 400),
        ("/containers/create", {"Image": "absent", "NetworkingConfig": on_bridge(Aliases=["a"])}, 404),
        (
            "/containers/create",
            {"Image": IMAGE, "HostConfig": {"SecurityOpt": ["x"]}, "NetworkingConfig": on_bridge(Aliases=["a"])},
            400,
        ),
    ],
)
def test_a_request_is_checked_in_dockers_order_and_a_refusal_changes_nothing(docker, path, body, status):
    def objects():
        return [container["Id"] for container in docker.ok("GET", "/containers/json", all=1)], docker.ok(
            "GET", "/volumes"
        )

    before = objects()
    assert docker.request("POST", path, body).status == status
    assert objects() == before


def test_a_start_fails_while_its_port_is_taken(docker):
    ports = {"ExposedPorts": {"80/tcp": {}}, "HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "18731"}]}}}
    first, second = docker.start(SERVER, **ports), docker.create(**ports)
    assert "port is already allocated" in docker.request("POST", f"/containers/{second}/start").message
    until(lambda: "port is already allocated" in why(docker))
    docker.ok("DELETE", f"/containers/{first}", force=1)
    docker.ok("POST", f"/containers/{second}/start")
    docker.ok("DELETE", f"/containers/{second}", force=1)


def test_on_failure_gives_up_after_its_retries(docker):
    container = docker.start("exit 3", HostConfig=policy("on-failure", 2))
    reach(docker, container, "exited")
    assert docker.inspect(container)["RestartCount"] == 2
    assert actions(docker, container) == ["create", *["start", "die"] * 3]
    docker.ok("DELETE", f"/containers/{container}")


def test_simultaneous_requests_leave_nothing_running(docker):
    container = docker.start("sleep 0.2", HostConfig=policy("always"))
    steps = ["restart", "stop", "start", "kill", "pause", "start"] * 2
    with ThreadPoolExecutor(6) as pool:
        replies = list(pool.map(lambda step: docker.request("POST", f"/containers/{container}/{step}", t=0), steps))
    assert all(reply.status in (204, 304, 409) or "pause" in reply.message for reply in replies)
    docker.ok("DELETE", f"/containers/{container}", force=1)
    until(lambda: not kubectl_of(docker).get(pods_of(container))["items"])


def test_a_deleted_pod_ends_the_run_but_keeps_the_files(docker):
    container = docker.start(SERVER)
    has_run(docker, container, 1)
    kubectl_of(docker).ok(f"delete {pods_of(container)}")
    assert docker.wait(container) == 0
    docker.ok("POST", f"/containers/{container}/start")
    has_run(docker, container, 2)
    docker.ok("DELETE", f"/containers/{container}", force=1)


def test_a_copy_of_a_containers_pod_does_not_start(docker):
    container, kubectl = docker.start("true"), kubectl_of(docker)
    [pod] = kubectl.get(pods_of(container))["items"]
    pod["metadata"] = {"name": "copy", "annotations": pod["metadata"]["annotations"]}
    kubectl.apply(json.dumps(pod))
    until(lambda: "only 'docker start' can start this pod" in kubectl.ok("events --for pod/copy"))
    kubectl.ok("delete pod copy")
    docker.ok("DELETE", f"/containers/{container}", force=1)


def test_health_follows_the_check(docker):
    check = {"Test": ["CMD", "test", "-e", "/well"], "Interval": 200_000_000, "Retries": 1}
    container = docker.start(SERVER, Healthcheck=check)
    until(lambda: state(docker, container)["Health"]["Status"] == "unhealthy")
    docker.exec(container, "touch /well")
    [listed] = until(lambda: docker.ok("GET", "/containers/json", filters={"health": ["healthy"], "id": [container]}))
    assert listed["Status"].endswith("(healthy)")
    assert actions(docker, container) == ["create", "start", "health_status: unhealthy", "health_status: healthy"]
    docker.ok("DELETE", f"/containers/{container}", force=1)


def test_an_ordinary_users_container_outlasts_a_restart_and_a_shutdown(rootless_docker):
    container = rootless_docker.start(SERVER, HostConfig=policy("unless-stopped"))
    has_run(rootless_docker, container, 1)
    rootless_docker.ok("POST", f"/containers/{container}/restart", t=0)
    has_run(rootless_docker, container, 2)
    rootless_docker.cluster.stop()
    start_cluster(rootless_docker)
    has_run(rootless_docker, container, 3)
    rootless_docker.ok("DELETE", f"/containers/{container}", force=1)


@pytest.fixture
def private():
    with our_engine() as engine:
        yield engine


def start_cluster(docker):
    docker.cluster.start(*UP)
    until(docker.answers)


def sextant(docker, *arguments):
    result = docker.cluster.sextant(*arguments)
    assert result.code == 0, result.err


LIMITS = "{apiVersion: v1, kind: LimitRange, metadata: {name: huge}, spec: {limits: [%s]}}"


def test_a_start_reports_a_refusal_by_admission_or_by_the_node(private):
    kubectl, container = kubectl_of(private), private.create()
    for limit, cause in [
        ("{type: Pod, min: {cpu: 1}}", "minimum cpu usage"),
        ("{type: Container, defaultRequest: {cpu: 9000}}", "enough resource: cpu"),
    ]:
        kubectl.apply(LIMITS % limit)
        until(lambda cause=cause: cause in private.request("POST", f"/containers/{container}/start").text, what=cause)
    kubectl.ok("delete limitrange huge")
    until(lambda: private.request("POST", f"/containers/{container}/start").status == 204)


def test_why_names_the_admission_that_refuses_all_pods_of_a_container(private):
    kubectl, container = kubectl_of(private), private.create(SERVER, "refused_one")
    kubectl.apply(LIMITS % "{type: Pod, min: {cpu: 1}}")
    until(lambda: "minimum cpu" in private.request("POST", f"/containers/{container}/restart", t=0).text)
    kubectl.ok(f"delete {pods_of(container)}")
    private.request("POST", f"/containers/{container}/start")
    until(lambda: "LimitRange huge refuses" in why(private))
    assert "LimitRange huge refuses" in why(private, "sextant-docker", "refused_one")
    kubectl.ok("delete limitrange huge")
    until(lambda: private.request("POST", f"/containers/{container}/start").status == 204)
    until(lambda: "refuses" not in why(private))


def test_containers_outlast_a_crash_and_a_shutdown(private):
    plain, paused = private.start(SERVER), private.start(SERVER, StopTimeout=1, Volumes={"/data": {}})
    always = private.start(SERVER, HostConfig=policy("always"))
    stopped = private.start(SERVER, HostConfig=policy("unless-stopped"))
    created = private.create("test -f /app/copied", WorkingDir="/app")
    private.ok("PUT", f"/containers/{created}/archive", tar_of({"copied": b""}), path="/app")
    private.ok("POST", f"/containers/{stopped}/kill")
    private.ok("POST", f"/containers/{paused}/pause")
    containers = (plain, paused, always, stopped, created)
    before = [state(private, container) for container in containers]
    sextant(private, "snapshot save", "with-volumes")  # freezes and thaws their users
    private.restart_node()
    assert [state(private, container) for container in containers] == before

    private.cluster.stop()
    assert "/snapshots/" not in private.cluster.run(["grep", str(private.cluster.data_dir), "/proc/mounts"]).out
    start_cluster(private)
    has_run(private, always, 2)
    ended = [(state(private, one)["Status"], state(private, one)["ExitCode"]) for one in (plain, stopped, created)]
    assert ended == [("exited", 0), ("exited", 137), ("created", 0)]
    assert state(private, paused)["Status"] == "exited"
    private.ok("POST", f"/containers/{created}/start")
    assert private.wait(created) == 0


def test_containers_outlast_restores(private):
    plain, always = private.start(SERVER), private.start(SERVER, HostConfig=policy("always"))
    build(private, b"first")
    built = private.start(SERVER, Image="built", Env=["OWN=own"], HostConfig=policy("always"))
    archive = str(private.cluster.root / "backup.tar.gz")
    sextant(private, "backup", "--yes", archive)
    sextant(private, "snapshot save", "older", "--state-only")
    newer = private.start(SERVER, HostConfig=policy("always"))
    has_run(private, newer, 1)
    sextant(private, "snapshot restore -y", "older")
    until(private.answers)
    assert state(private, newer)["Status"] == "created"
    private.ok("POST", f"/containers/{newer}/start")
    has_run(private, newer, 2)

    private.cluster.stop()
    shutil.rmtree(private.cluster.data_dir)
    sextant(private, "restore", archive)
    private.cluster.start(*UP)
    until(lambda: not kubectl_of(private).get(pods_of(plain))["items"], what="the engine has loaded by itself")
    assert [state(private, plain)[key] for key in ("Status", "ExitCode")] == ["exited", 255]
    assert f"pull or load {IMAGE}" in private.request("POST", f"/containers/{plain}/start").message
    until(lambda: all(kubectl_of(private).get(pods_of(one))["items"] for one in (plain, built)), what="placeholders")
    until(lambda: "build, pull or load built" in why(private))
    private.pull_first_image()
    has_run(private, always, 1)

    build(private, b"second")
    has_run(private, built, 1)
    assert private.inspect(built)["Image"] == private.ok("GET", "/images/built/json")["Id"]
    seen = private.exec(built, "echo $TEXT $OWN ${first-unset} $PWD $(hostname)").out
    assert seen == f"second own unset /second {built[:12]}\n"
    build(private, b"third")  # a container that has its files keeps its image
    private.ok("POST", f"/containers/{built}/restart")
    assert private.exec(built, "cat /text").out == "second"


def test_a_restored_project_starts_from_an_image_that_is_built_again(private):
    compose(private, "first", "up", "-d")
    container = private.inspect("shop-web-1")["Id"]
    namespace = kubectl_of(private).get(f"{pods_of(container)} -A")["items"][0]["metadata"]["namespace"]
    archive = str(private.cluster.root / "backup.tar.gz")
    sextant(private, "backup", "--yes", archive)
    private.cluster.stop()
    shutil.rmtree(private.cluster.data_dir)
    sextant(private, "restore", archive)
    start_cluster(private)
    until(lambda: "run 'sextant compose up' in its project" in why(private, namespace))
    until(lambda: "it has not survived a restore" in why(private, namespace, "service/worker"))
    compose(private, "second", "build")
    has_run(private, container, 1)
    assert private.exec(container, "cat /text").out == "second"
    compose(private, "second", "up", "-d")
    assert private.exec("shop-web-1", "cat /text").out == "second"
