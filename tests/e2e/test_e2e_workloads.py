"""Workloads with real containers: services, probes, volumes, order of start and stop, jobs."""

import contextlib
import json
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.support.clusters import IMAGE, Kubectl, Lines, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster")]

WEB = f"""
apiVersion: v1
kind: ConfigMap
metadata: {{name: conf}}
data: {{greeting: hello}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 3
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
      - name: web
        image: {IMAGE}
        ports: [{{name: http, containerPort: 8080}}]
        readinessProbe: {{httpGet: {{path: /healthz, port: http}}, periodSeconds: 1, timeoutSeconds: 30}}
        volumeMounts: [{{name: conf, mountPath: /etc/conf}}]
      volumes: [{{name: conf, configMap: {{name: conf}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: http}}]}}
"""


@pytest.fixture
def web(pods: Kubectl) -> Kubectl:
    pods.apply(WEB)
    pods.ok("rollout status deployment/web --timeout=40s", timeout=50)
    return pods


def pod_names(kubectl: Kubectl, label: str = "app=web") -> set[str]:
    return set(
        kubectl.path(f"pods -l {label} --field-selector=status.phase=Running", "{.items[*].metadata.name}").split()
    )


FETCH = """
import sys, time, urllib.request
for _ in range(int(sys.argv[2])):
    try:
        print(urllib.request.urlopen(sys.argv[1], timeout=30).read().decode(), flush=True)
    except OSError as error:
        print("gap", error, flush=True)
    time.sleep(float(sys.argv[3]))
"""


def fetching(url: str, times: int = 1, pause: float = 0.0) -> list[str]:
    """A program of this machine, in the cluster's network, that prints what it gets from a URL."""
    return [sys.executable, "-c", FETCH, url, str(times), str(pause)]


def fetch(kubectl: Kubectl, url: str, times: int = 1) -> str:
    return kubectl.cluster.run(fetching(url, times)).out


def answering(pages: str) -> set[str]:
    """Who answered, of the pods: the example's page begins with its pod's name."""
    return {line.split()[-1] for line in pages.splitlines() if line.startswith("Hello from ")}


@pytest.mark.quick
def test_all_pods_answer_on_the_service_from_outside_and_inside(web: Kubectl) -> None:
    address = web.path("service web", "{.spec.clusterIP}")
    expected = pod_names(web)
    assert len(expected) == 3
    until(lambda: answering(fetch(web, f"http://{address}/", 40)) == expected, what="the node's rules for all three")
    loop = "for i in $(seq 40); do wget -qO- http://web/; done"
    assert answering(web.ok("exec deployment/web -- sh -c", loop)) == expected, "by name, from a pod"


def test_pods_are_real_containers_with_networks_of_their_own(web: Kubectl) -> None:
    addresses = web.path("pods -l app=web", "{.items[*].status.podIP}").split()
    assert len(set(addresses)) == 3
    assert all(address.startswith("10.88.") for address in addresses)
    states = web.get("pods -l app=web")["items"]
    assert all(pod["status"]["containerStatuses"][0]["containerID"].partition("://")[2] for pod in states)
    own = web.ok("exec deployment/web -- readlink /proc/1/ns/net").strip()
    assert own != web.cluster.run(["readlink", "/proc/self/ns/net"]).out.strip()
    assert "/hello" in web.ok("exec deployment/web -- cat /proc/1/cmdline").replace("\0", " ")


def test_cluster_dns(web: Kubectl) -> None:
    address = web.path("service web", "{.spec.clusterIP}")
    until(lambda: answering(fetch(web, f"http://{address}/")), what="the node's rules for the service")
    for name in ("web", f"web.{web.namespace}", f"web.{web.namespace}.svc", f"web.{web.namespace}.svc.cluster.local."):
        assert "Hello from" in web.ok("exec deployment/web -- wget -qO-", f"http://{name}/"), name
    assert address in web("exec deployment/web -- nslookup web").out
    assert "10.96.0.1" in web("exec deployment/web -- nslookup kubernetes.default.svc.cluster.local").out
    assert web("exec deployment/web -- nslookup none.default.svc.cluster.local").code != 0
    resolver = web.ok("exec deployment/web -- cat /etc/resolv.conf")
    assert f"search {web.namespace}.svc.cluster.local svc.cluster.local cluster.local" in resolver


def test_a_deleted_pod_is_replaced(web: Kubectl) -> None:
    before = pod_names(web)
    victim = min(before)
    web.ok(f"delete pod {victim} --timeout=60s")
    web.ok("wait --for=condition=Available deployment/web --timeout=60s")
    until(lambda: len(pod_names(web)) == 3 and victim not in pod_names(web), what="a new third pod")


@contextlib.contextmanager
def web_with_held_pods(kubectl: Kubectl, folder: Path) -> Iterator[None]:
    """Deploy ``WEB`` with a preStop hook that keeps deleted pods serving until the block ends."""
    config_map, deployment, service = yaml.safe_load_all(WEB)
    spec = deployment["spec"]["template"]["spec"]
    spec["terminationGracePeriodSeconds"] = 600
    spec["volumes"].append({"name": "gate", "hostPath": {"path": str(folder)}})
    (container,) = spec["containers"]
    container["volumeMounts"].append({"name": "gate", "mountPath": "/gate"})
    hook = ["sh", "-c", "while [ -e /gate/closed ]; do sleep 0.2; done"]
    container["lifecycle"] = {"preStop": {"exec": {"command": hook}}}
    (folder / "closed").touch()
    try:
        kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": [config_map, deployment, service]}))
        kubectl.ok("rollout status deployment/web --timeout=80s")
        yield
    finally:
        (folder / "closed").unlink()


def in_rotation(kubectl: Kubectl) -> set[str]:
    """The pods to which the node's rules send new connections."""
    rules = kubectl.cluster.run(["nft", "list", "table", "ip", "sextant_services"]).out
    addresses = re.findall(r"dnat to ([\d.]+):8080", rules)
    return {pod["metadata"]["name"] for pod in kubectl.get("pods")["items"] if pod["status"].get("podIP") in addresses}


def until_each_answers_again(names: set[str], pages: Lines) -> None:
    earlier = len(pages.seen)
    until(lambda: answering("".join(pages.seen[earlier:])) >= names, what=f"a page of each of {names}")


@pytest.mark.timeout(300)
def test_a_rollout_restart_replaces_all_pods_without_a_gap(pods: Kubectl, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        with web_with_held_pods(pods, tmp_path):
            old = pod_names(pods)
            url = f"http://{pods.path('service web', '{.spec.clusterIP}')}/"
            until(lambda: answering(fetch(pods, url)), what="the node's rules for the service")
            pages = Lines(stack.enter_context(pods.cluster.running(fetching(url, 10_000, 0.05))))
            until_each_answers_again(old, pages)
            pods.ok("rollout restart deployment/web")
            pods.ok("rollout status deployment/web --timeout=80s")
            new = pod_names(pods) - old
            assert len(new) == 3
            until(lambda: in_rotation(pods) == new, what="rules for the new pods alone")
            until_each_answers_again(new, pages)  # so the last request to an old pod is over
            assert pod_names(pods) == old | new, "pods leave the rotation while they still run"
        until(lambda: pod_names(pods) == new, what="the end of the old pods")
        until_each_answers_again(new, pages)
    assert [line for line in pages.seen if line.startswith("gap")] == []


def test_scaling_up_and_down(web: Kubectl) -> None:
    web.ok("scale deployment/web --replicas=5")
    web.ok("wait --for=jsonpath={.status.readyReplicas}=5 deployment/web --timeout=30s")
    web.ok("scale deployment/web --replicas=1")
    until(lambda: len(web.path("pods -l app=web", "{.items[*].metadata.name}").split()) == 1, what="one pod")
    slices = "endpointslices -l kubernetes.io/service-name=web"
    until(lambda: len(web.path(slices, "{.items[*].endpoints[*].addresses[0]}").split()) == 1, what="one endpoint")


def test_deleting_in_the_foreground_ends_the_containers_first(web: Kubectl) -> None:
    web.ok("delete deployment web --cascade=foreground --timeout=30s")
    assert web.ok("get deployment,replicaset,pods -l app=web -o name") == ""


def test_readiness_gates_the_service(pods: Kubectl) -> None:
    pods.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: shy, labels: {{app: shy}}}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {IMAGE}
    readinessProbe: {{exec: {{command: [test, -f, /tmp/ready]}}, periodSeconds: 1, timeoutSeconds: 30}}
"""
    )
    pods.ok("expose pod shy --port=80 --target-port=8080")
    until(lambda: pods.path("pod shy", "{.status.phase}") == "Running")
    where = "endpointslices -l kubernetes.io/service-name=shy"
    until(
        lambda: pods.path(where, "{.items[*].endpoints[*].conditions.ready}") == "false",
        what="an endpoint that is not ready",
    )
    address = pods.path("service shy", "{.spec.clusterIP}")
    assert "gap" in fetch(pods, f"http://{address}/")
    assert pods.ok("get pod shy --no-headers").split()[1] == "0/1"
    pods.ok("exec shy -- touch /tmp/ready")
    pods.ok("wait --for=condition=Ready pod/shy --timeout=30s")
    until(lambda: "Hello from shy" in fetch(pods, f"http://{address}/"), what="the answer of the ready pod")
    pods.ok("exec shy -- rm /tmp/ready")
    until(lambda: "gap" in fetch(pods, f"http://{address}/"), what="no answer any more")


def test_liveness_restarts_a_container(pods: Kubectl) -> None:
    pods.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: sick}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {IMAGE}
    command: [sh, -c, touch /tmp/well; exec sleep 1000]
    livenessProbe: {{exec: {{command: [test, -f, /tmp/well]}}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1, initialDelaySeconds: 1}}
"""  # noqa: E501
    )
    pods.ok("wait --for=condition=Ready pod/sick --timeout=30s")
    pods.ok("exec sick -- rm /tmp/well")
    until(lambda: pods.path("pod sick", "{.status.containerStatuses[0].restartCount}") == "1", what="a restart")
    until(lambda: "Unhealthy" in pods.ok("events --for pod/sick"), what="the event of the probe")


def test_a_change_of_a_config_map_reaches_its_volume(web: Kubectl) -> None:
    assert web.ok("exec deployment/web -- cat /etc/conf/greeting") == "hello"
    web.ok("patch configmap conf -p", '{"data":{"greeting":"changed","more":"x"}}')
    # A node looks at its volumes once a minute, and at once when the pod changes.
    web.ok("annotate pods -l app=web touched=now")
    until(lambda: web.ok("exec deployment/web -- cat /etc/conf/greeting") == "changed", what="the new content")
    assert web.ok("exec deployment/web -- ls /etc/conf").split() == ["greeting", "more"]


def test_environment_secrets_and_the_downward_api(pods: Kubectl) -> None:
    pods.ok("create secret generic pw --from-literal=PASSWORD=geheim --from-literal=other=x")
    pods.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: env, labels: {{a: b}}}}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: {IMAGE}
    command: [sh, -c, 'echo $NAME $PASSWORD $LIMIT $(NAME)-x; cat /s/other; cat /d/labels; echo; id -u; touch /ro/x 2>/dev/null || echo ro']
    securityContext: {{runAsUser: 1234}}
    resources: {{limits: {{memory: 64Mi}}}}
    env:
    - {{name: NAME, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}
    - {{name: LIMIT, valueFrom: {{resourceFieldRef: {{resource: limits.memory}}}}}}
    envFrom: [{{secretRef: {{name: pw}}}}]
    volumeMounts:
    - {{name: s, mountPath: /s}}
    - {{name: d, mountPath: /d}}
    - {{name: s, mountPath: /ro, readOnly: true}}
  volumes:
  - {{name: s, secret: {{secretName: pw}}}}
  - {{name: d, downwardAPI: {{items: [{{path: labels, fieldRef: {{fieldPath: metadata.labels}}}}]}}}}
"""  # noqa: E501
    )
    pods.ok("wait --for=jsonpath={.status.phase}=Succeeded pod/env --timeout=60s")
    lines = pods.ok("logs env").splitlines()
    assert lines[0] == f"env geheim {64 * 1024 * 1024} env-x"
    assert lines[1] == 'xa="b"'
    assert "1234" in lines
    assert lines[-1] == "ro"


def test_init_containers_and_sidecars_keep_their_order(pods: Kubectl) -> None:
    pods.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: order}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 5
  volumes: [{{name: v, emptyDir: {{}}}}]
  initContainers:
  - name: first
    image: {IMAGE}
    command: [sh, -c, 'echo first >> /v/log']
    volumeMounts: [{{name: v, mountPath: /v}}]
  - name: sidecar
    image: {IMAGE}
    restartPolicy: Always
    command: [sh, -c, 'echo sidecar >> /v/log; trap "echo sidecar ends >> /v/log; sleep 0.1; exit 0" TERM; while true; do sleep 0.1; done']
    startupProbe: {{exec: {{command: [grep, -q, sidecar, /v/log]}}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 30}}
    volumeMounts: [{{name: v, mountPath: /v}}]
  - name: second
    image: {IMAGE}
    command: [sh, -c, 'echo second >> /v/log']
    volumeMounts: [{{name: v, mountPath: /v}}]
  containers:
  - name: main
    image: {IMAGE}
    command: [sh, -c, 'echo main >> /v/log; sleep 1; cat /v/log']
    volumeMounts: [{{name: v, mountPath: /v}}]
"""  # noqa: E501
    )
    until(
        lambda: pods.path("pod order", "{.status.phase}") == "Succeeded",
        40,
        "the pod's end, which a sidecar does not hold up",
    )
    assert pods.ok("logs order -c main").splitlines() == ["first", "sidecar", "second", "main"]
    statuses = pods.get("pod order")["status"]["initContainerStatuses"]
    assert [status["name"] for status in statuses] == ["first", "sidecar", "second"]


def test_an_init_container_that_fails_holds_the_pod(pods: Kubectl) -> None:
    pods.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: stuck}\nspec:\n"
        f"  initContainers: [{{name: i, image: '{IMAGE}', command: [sh, -c, exit 1]}}]\n"
        f"  containers: [{{name: c, image: '{IMAGE}'}}]\n"
    )
    until(
        lambda: pods.ok("get pod stuck --no-headers").split()[2] in {"Init:Error", "Init:CrashLoopBackOff"},
        what="Init:…",
    )
    assert pods.path("pod stuck", "{.status.containerStatuses[0].state.waiting.reason}") == "PodInitializing"


def test_termination_runs_the_hook_and_grants_its_time(pods: Kubectl) -> None:
    pods.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: slow}}
spec:
  terminationGracePeriodSeconds: 3
  containers:
  - name: c
    image: {IMAGE}
    command: [sh, -c, 'trap "echo told" TERM; echo trapped; while true; do sleep 0.2; done']
    lifecycle: {{preStop: {{exec: {{command: [sh, -c, 'echo hook > /proc/1/fd/1']}}}}}}
"""
    )
    pods.ok("wait --for=condition=Ready pod/slow --timeout=30s")
    with pods.running("logs -f slow") as follower:
        assert follower.stdout.readline() == "trapped\n"
        started = time.perf_counter()
        pods.ok("delete pod slow --timeout=30s")
        took = time.perf_counter() - started
        said = follower.communicate(timeout=10)[0].split()
    assert said == ["hook", "told"]
    assert 2.5 < took < 25, "killed when its own grace period is over: not before, nor after the default of 30 s"


def test_a_job_runs_to_its_completions(pods: Kubectl) -> None:
    pods.apply(
        f"""
apiVersion: batch/v1
kind: Job
metadata: {{name: many}}
spec:
  completions: 4
  parallelism: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      containers: [{{name: c, image: '{IMAGE}', command: [sh, -c, 'echo index $JOB_COMPLETION_INDEX']}}]
"""
    )
    pods.ok("wait --for=condition=complete job/many --timeout=40s", timeout=50)
    assert pods.path("job many", "{.status.succeeded} {.status.completedIndexes}") == "4 0-3"
    said = pods.ok("logs -l job-name=many --tail=-1 --max-log-requests=4")
    assert sorted(said.splitlines()) == [f"index {n}" for n in range(4)]


def test_a_job_that_fails_gives_up(pods: Kubectl) -> None:
    pods.apply(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {name: fails}\nspec:\n  backoffLimit: 1\n  template:\n    spec:\n"
        f"      restartPolicy: Never\n      containers: [{{name: c, image: '{IMAGE}', command: [sh, -c, exit 3]}}]\n"
    )
    pods.ok("wait --for=condition=failed job/fails --timeout=50s", timeout=55)
    conditions = pods.get("job fails")["status"]["conditions"]
    assert [one["reason"] for one in conditions if one["type"] == "Failed"] == ["BackoffLimitExceeded"]
    until(lambda: "BackoffLimitExceeded" in pods.ok("describe job fails"), what="the event, which follows the status")


def test_an_image_that_is_not_there(pods: Kubectl) -> None:
    pods.ok("run missing --image=127.0.0.1:1/none/such:1")
    until(
        lambda: pods.ok("get pod missing --no-headers").split()[2] in {"ErrImagePull", "ImagePullBackOff"},
        30,
        "an error of the pull",
    )
    until(lambda: "Failed to pull image" in pods.ok("events --for pod/missing"), what="the event")


def test_memory_limits_kill(pods: Kubectl) -> None:
    pods.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: hungry}\nspec:\n  restartPolicy: Never\n"
        f"  containers: [{{name: c, image: '{IMAGE}', command: [sh, -c, 'x=a; while true; do x=$x$x; done'], "
        "resources: {limits: {memory: 24Mi}}}]\n"
    )
    until(lambda: pods.path("pod hungry", "{.status.phase}") == "Failed", 30, "the end")
    ended = pods.get("pod hungry")["status"]["containerStatuses"][0]["state"]["terminated"]
    assert (ended["reason"], ended["exitCode"]) == ("OOMKilled", 137)
