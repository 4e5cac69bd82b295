"""kubectl against running containers: run, logs, exec, cp, attach, port-forward, debug."""

import re
import subprocess

import pytest

from tests.support.clusters import IMAGE, Kubectl, Lines, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster")]

TALKER = f"""
apiVersion: v1
kind: Pod
metadata: {{name: talker, labels: {{app: talker}}}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: {IMAGE}
    command: [sh, -c, 'for i in 1 2 3; do echo line $i; done; echo oops >&2; exec sleep 1000']
    ports: [{{containerPort: 8080}}]
  - name: web
    image: {IMAGE}
"""


@pytest.fixture
def talker(pods: Kubectl) -> Kubectl:
    pods.apply(TALKER)
    pods.ok("wait --for=condition=Ready pod/talker --timeout=35s")
    until(lambda: pods.ok("logs talker -c main").count("\n") == 4, what="four lines")
    return pods


def until_it_serves(talker: Kubectl) -> None:
    until(lambda: talker("exec talker -c web -- wget -qO- http://127.0.0.1:8080/").code == 0, what="the web server")


# ----------------------------------------------------------------------------------------------------------------- logs
def test_logs(talker: Kubectl) -> None:
    whole = talker.ok("logs talker")  # either stream may have been read first
    assert sorted(whole.splitlines()) == ["line 1", "line 2", "line 3", "oops"]
    assert len(talker.ok("logs talker --tail=2").splitlines()) == 2
    stamp = r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+Z line 1$"
    assert re.search(stamp, talker.ok("logs talker --timestamps"), re.MULTILINE)
    assert talker.ok("logs talker --since-time=2000-01-01T00:00:00Z").count("\n") == 4
    assert talker.ok("logs talker --since=1000h --limit-bytes=6") == whole[:6]
    assert talker.ok("logs -l app=talker -c main --tail=1 --prefix").startswith("[pod/talker/main] ")
    until_it_serves(talker)
    everything = talker.ok("logs talker --all-containers --prefix")
    assert "[pod/talker/main] line 1" in everything
    assert "[pod/talker/web] hello: talker serves on port 8080" in everything
    assert "Defaulted container" not in everything
    assert "container nothing is not valid for pod talker" in talker.fails("logs talker -c nothing")
    assert 'pods "nobody" not found' in talker.fails("logs nobody")
    said = talker.fails("logs talker -c main --previous")
    assert 'previous terminated container "main" in pod "talker" not found' in said


def test_logs_of_a_pod_that_does_not_run_yet(pods: Kubectl) -> None:
    pods.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: late}\n"
        f"spec: {{nodeSelector: {{no: where}}, containers: [{{name: c, image: '{IMAGE}'}}]}}\n"
    )
    assert pods.ok("logs late") == ""


def test_logs_follow_until_the_container_ends(pods: Kubectl) -> None:
    script = "for i in 1 2 3 4 5; do echo tick $i; sleep 0.3; done"
    pods.ok(f"run ticker --image={IMAGE} --restart=Never --command -- sh -c", script)
    until(lambda: pods("logs ticker").out, what="the first line")
    assert pods.ok("logs -f ticker").splitlines() == [f"tick {n}" for n in range(1, 6)]
    with pods.running("logs -f -l nothing=here"):
        pass


def test_logs_of_the_container_before(pods: Kubectl) -> None:
    pods.ok(f"run crash --image={IMAGE} --command -- sh -c", "echo boom $RANDOM; exit 7")
    until(lambda: "CrashLoopBackOff" in pods.ok("get pod crash"), 30, "CrashLoopBackOff")
    assert pods.ok("logs crash --previous").startswith("boom")
    state = pods.get("pod crash")["status"]["containerStatuses"][0]
    assert state["lastState"]["terminated"]["exitCode"] == 7
    assert state["restartCount"] >= 1
    described = until(lambda: "Reason:       CrashLoopBackOff" in (text := pods.ok("describe pod crash")) and text)
    assert "Exit Code:    7" in described
    until(lambda: "BackOff" in pods.ok("events --for pod/crash"), 60, "the event of backing off")


def test_logs_of_deployments_and_jobs(pods: Kubectl) -> None:
    pods.ok(f"create job once --image={IMAGE} -- sh -c", "echo from the job")
    pods.ok("wait --for=condition=complete job/once --timeout=35s")
    assert pods.ok("logs job/once") == "from the job\n"
    assert pods.ok("get job once --no-headers").split()[1:3] == ["Complete", "1/1"]


# ----------------------------------------------------------------------------------------------------- exec, attach, cp
def test_exec(talker: Kubectl) -> None:
    both = talker("exec talker -c main -- sh -c", "echo out; echo err >&2; exit 3")
    assert (both.code, both.out, both.err) == (3, "out\n", "err\ncommand terminated with exit code 3\n")
    assert talker.ok("exec -i talker -c main -- cat", stdin="through\nthe pipe\n") == "through\nthe pipe\n"
    assert talker.ok("exec talker -- hostname").strip() == "talker"
    assert "executable file not found" in talker.fails("exec talker -c main -- no-such-program")
    assert "container not found" in talker.fails("exec talker -c nothing -- true").replace(
        "container nothing is not valid", "container not found"
    )
    assert 'pods "nobody" not found' in talker.fails("exec nobody -- true")
    assert "you must specify at least one command" in talker.fails("exec talker --")


def test_exec_carries_much_in_both_directions(talker: Kubectl) -> None:
    text = "".join(f"{number:07}\n" for number in range(200_000))
    assert talker.ok("exec -i talker -c main -- cat", stdin=text) == text
    assert talker.ok("exec -i talker -c main -- wc -c", stdin=text).strip() == str(len(text))


OLD = {"KUBECTL_REMOTE_COMMAND_WEBSOCKETS": "false", "KUBECTL_PORT_FORWARD_WEBSOCKETS": "false"}


def test_exec_over_spdy(talker: Kubectl) -> None:
    """What kubectl up to 1.30 speaks, and newer ones fall back to."""
    spdy = talker("exec -i talker -c main -- sh -c", "cat; echo err >&2; exit 5", stdin="over spdy\n", env=OLD)
    assert (spdy.code, spdy.out, spdy.err) == (5, "over spdy\n", "err\ncommand terminated with exit code 5\n")
    text = "".join(f"{number:07}\n" for number in range(100_000))
    assert talker.ok("exec -i talker -c main -- cat", stdin=text, env=OLD) == text
    assert "executable file not found" in talker.fails("exec talker -c main -- no-such-program", env=OLD)


@pytest.mark.parametrize("env", [{}, OLD], ids=["websocket", "spdy"])
def test_exec_with_a_terminal(talker: Kubectl, env: dict[str, str]) -> None:
    command = talker.arguments("exec -it talker -c main -- sh -c", "stty size; tty; exit 4")
    quoted = subprocess.list2cmdline(command)
    done = talker.cluster.run(["script", "-qec", quoted, "/dev/null"], env=env)
    assert "/dev/pts/" in done.out
    assert done.code == 4


def test_attach(pods: Kubectl) -> None:
    pods.ok(
        f"run echo --image={IMAGE} --restart=Never -i --stdin --command -- sh -c", "read a; echo got $a", stdin="x\n"
    )
    command = ["sh", "-c", "while read line; do echo said $line; done"]
    pods.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: parrot}\n"
        f"spec: {{terminationGracePeriodSeconds: 0, containers: [{{name: c, image: '{IMAGE}', stdin: true, command: "
        f"{command}}}]}}\n"
    )
    pods.ok("wait --for=condition=Ready pod/parrot --timeout=35s")
    with pods.running("attach -i parrot") as attached:
        lines = Lines(attached)
        assert attached.stdin is not None
        attached.stdin.write("hello\n")
        attached.stdin.flush()
        until(lambda: "said hello\n" in lines.seen, what="the answer")


def test_run_and_wait_for_its_output(pods: Kubectl) -> None:
    said = pods(f"run one --image={IMAGE} --rm -i --restart=Never --command -- sh -c", "echo done; exit 0")
    assert (said.code, pods.without_namespace(said.out)) == (0, 'done\npod "one" deleted\n')
    assert pods(f"run two --image={IMAGE} --rm -i --restart=Never --command -- sh -c", "exit 6").code == 6


def test_cp(talker: Kubectl, tmp_path) -> None:
    there = tmp_path / "there"
    (there / "deep").mkdir(parents=True)
    (there / "deep" / "blob").write_bytes(bytes(range(256)) * 1000)
    (there / "text").write_text("text\n")
    talker.ok(f"cp {there} talker:/tmp/there -c main")
    assert talker.ok("exec talker -c main -- cat /tmp/there/text") == "text\n"
    talker.ok(f"cp talker:/tmp/there {tmp_path}/back -c main")
    assert (tmp_path / "back" / "deep" / "blob").read_bytes() == (there / "deep" / "blob").read_bytes()


# --------------------------------------------------------------------------------------------------------- port-forward
@pytest.mark.parametrize(("port", "env"), [(18080, {}), (18082, OLD)], ids=["websocket", "spdy"])
def test_port_forward(talker: Kubectl, port: int, env: dict[str, str]) -> None:
    until_it_serves(talker)
    with talker.running(f"port-forward pod/talker {port}:8080", env=env) as forward:
        lines = Lines(forward)
        until(lambda: lines.seen, what="the forwarded port")
        assert lines.seen[0] == f"Forwarding from 127.0.0.1:{port} -> 8080\n"
        for _ in range(5):
            fetched = talker.cluster.run(["/bin/busybox", "wget", "-qO-", f"http://127.0.0.1:{port}/"])
            assert "Hello from talker" in fetched.out, fetched.err
        until(lambda: f"Handling connection for {port}\n" in lines.seen)


def test_debug_adds_a_container_to_a_running_pod(talker: Kubectl) -> None:
    command = f"debug talker --image={IMAGE} --target=main --profile=general --container=look --attach=false -- sh -c"
    talker.ok(command, "ps; echo seen; exec sleep 1000")
    until(lambda: "seen" in talker("logs talker -c look").out, 60, "the debugger's output")
    assert "sleep 1000" in talker.ok("logs talker -c look"), "the target's processes are visible"
    until(lambda: talker.path("pod talker", "{.status.ephemeralContainerStatuses[*].state.running.startedAt}"))
    assert talker.ok("exec talker -c look -- echo inside") == "inside\n"


def test_port_forward_to_a_service(talker: Kubectl) -> None:
    talker.ok("expose pod talker --port=80 --target-port=8080 --name=front")
    until_it_serves(talker)
    with talker.running("port-forward service/front 18081:80") as forward:
        lines = Lines(forward)
        until(lambda: lines.seen, what="the forwarded port")
        fetched = talker.cluster.run(["/bin/busybox", "wget", "-qO-", "http://127.0.0.1:18081/"])
        assert "Hello from talker" in fetched.out


# ----------------------------------------------------------------------------------------------- the API server's proxy
def test_raw_access_to_pods_services_and_the_node(talker: Kubectl) -> None:
    namespace = talker.namespace
    talker.ok("expose pod talker --port=80 --target-port=8080 --name=front")
    until_it_serves(talker)
    assert "Hello from talker" in talker.ok(f"get --raw /api/v1/namespaces/{namespace}/pods/talker:8080/proxy/")
    path = f"/api/v1/namespaces/{namespace}/services/front:80/proxy/"
    until(lambda: "Hello from talker" in talker(f"get --raw {path}").out, what="the service through the API server")
    assert talker.ok("get --raw /api/v1/nodes/node-1/proxy/healthz") == "ok"


def test_the_node(pods: Kubectl) -> None:
    row = pods.ok("get node node-1 --no-headers").split()
    assert row[:2] == ["node-1", "Ready"]
    described = pods.ok("describe node node-1")
    for text in ("KubeletReady", "Allocatable:", "Allocated resources:", "HolderIdentity:  node-1"):
        assert text in described
    assert "node-1" in pods.ok("get lease -n kube-node-lease -o name")


def test_cordon_keeps_new_pods_away_and_drain_moves_them(pods: Kubectl) -> None:
    pods.ok(f"create deployment web --image={IMAGE}")
    pods.ok("wait --for=condition=Available deployment/web --timeout=35s")
    pods.ok("cordon node-1")
    try:
        pods.ok(f"run late --image={IMAGE}")
        until(lambda: "1 node(s) were unschedulable" in pods.ok("events --for pod/late"), 60, "the event")
        drained = pods.ok("drain node-1 --pod-selector=app=web --timeout=50s", timeout=60)
        assert "evicted" in drained
        assert until(lambda: pods.path("pods -l app=web", "{.items[*].status.phase}")) == "Pending"
    finally:
        pods.ok("uncordon node-1")
    pods.ok("wait --for=condition=Available deployment/web --timeout=30s")
