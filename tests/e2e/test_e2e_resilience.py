"""kill -9 of the cluster's own processes: they are restarted, no object and no running container is lost."""

import os
import signal

import pytest

from tests.support.clusters import IMAGE, Kubectl, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster")]


@pytest.fixture
def web(pods: Kubectl) -> Kubectl:
    pods.ok(f"create deployment web --image={IMAGE} --replicas=2")
    pods.ok("wait --for=condition=Available deployment/web --timeout=30s")
    until(lambda: len(containers(pods)) == 2, what="two running containers")
    pods.ok("create configmap kept --from-literal=a=b")
    return pods


def containers(kubectl: Kubectl) -> dict[str, tuple[str, str, int]]:
    """Container id -> when it started, how often it was restarted, and its process seen from this machine."""
    found = {}
    for pod in kubectl.get("pods -l app=web")["items"]:
        for status in pod["status"].get("containerStatuses") or []:
            if "running" in status["state"]:
                started = status["state"]["running"]["startedAt"]
                found[status["containerID"]] = (pod["metadata"]["name"], started, status["restartCount"])
    return found


def kill(kubectl: Kubectl, part: str) -> None:
    """Kill a part and wait until another process has taken its place."""
    old = kubectl.cluster.pid_of(part)
    os.kill(old, signal.SIGKILL)

    def again() -> bool:
        try:
            return kubectl.cluster.pid_of(part) != old
        except AssertionError:
            return False

    until(again, 30, f"a new process of the {part}")


def boot_times(kubectl: Kubectl) -> list[str]:
    """The first process of each container, by its start in clock ticks: the same process has the same."""
    names = kubectl.path("pods -l app=web", "{.items[*].metadata.name}").split()
    return [kubectl.ok(f"exec {name} -- cut -d' ' -f22 /proc/1/stat").strip() for name in sorted(names)]


@pytest.mark.timeout(300)
def test_the_node_agent_dies_and_the_containers_go_on(web: Kubectl) -> None:
    before, processes = containers(web), boot_times(web)
    address = web.path("pods -l app=web", "{.items[0].status.podIP}")
    kill(web, "node")
    assert "Hello" in web.cluster.run(["/bin/busybox", "wget", "-qO-", f"http://{address}:8080/"]).out, "meanwhile"
    until(lambda: web("exec deployment/web -- true").code == 0, 40, "exec through the new agent")
    assert containers(web) == before
    assert boot_times(web) == processes
    web.ok("scale deployment/web --replicas=3")
    web.ok("wait --for=jsonpath={.status.readyReplicas}=3 deployment/web --timeout=30s")
    assert before.items() <= containers(web).items()
    assert "started" not in web.ok("logs deployment/web --tail=0")


@pytest.mark.timeout(300)
def test_the_control_plane_dies_and_nothing_is_lost(web: Kubectl) -> None:
    before, processes = containers(web), boot_times(web)
    kept = web.path("configmap kept", "{.metadata.uid} {.metadata.resourceVersion}")
    kill(web, "control-plane")
    until(lambda: web("get --raw /readyz").code == 0, 40, "a ready API server")
    assert web.path("configmap kept", "{.metadata.uid} {.metadata.resourceVersion}") == kept
    assert containers(web) == before
    until(lambda: web("exec deployment/web -- true").code == 0, 30, "exec")
    assert boot_times(web) == processes
    victim = web.path("pods -l app=web", "{.items[0].metadata.name}")
    web.ok(f"delete pod {victim} --timeout=40s")
    until(lambda: len(containers(web)) == 2 and victim not in web.ok("get pods"), 30, "the controllers' replacement")


@pytest.mark.timeout(300)
@pytest.mark.long
def test_writes_acknowledged_before_the_kill_are_there(pods: Kubectl) -> None:
    for number in range(20):
        pods.ok(f"create configmap c{number}")
    kill(pods, "control-plane")
    until(lambda: pods("get --raw /readyz").code == 0, 40, "a ready API server")
    names = set(pods.path("configmaps", "{.items[*].metadata.name}").split())
    assert names >= {f"c{number}" for number in range(20)}


@pytest.mark.timeout(300)
@pytest.mark.long
def test_what_changed_while_the_agent_was_away_is_done_when_it_returns(web: Kubectl) -> None:
    kill(web, "node")
    victim = web.path("pods -l app=web", "{.items[0].metadata.name}")
    web.ok(f"delete pod {victim} --wait=false")
    web.ok(f"run new --image={IMAGE}")
    web.ok("wait --for=condition=Ready pod/new --timeout=40s", timeout=50)
    web.ok(f"wait --for=delete pod/{victim} --timeout=60s", timeout=70)
    web.ok("wait --for=condition=Available deployment/web --timeout=30s")
