"""Sextant on stock machines. The tests of a profile share its guest, and tell one story from top to bottom."""

import ipaddress
import json
import math
import re
import shlex
from pathlib import Path

import pytest

from tests.support.demos import Demo, first_screen, later_screens, matches
from tests.vm.guests import PATIENCE_SECONDS, Guest
from tests.vm.profiles import DEBIAN_13, FIREWALLD, PROFILES, UFW, WITHOUT_AVX2, Profile

pytestmark = [pytest.mark.root, pytest.mark.timeout(0)]  # each command in a guest has its own limit

WORKSTATIONS = (FIREWALLD, UFW)
PODS = Path(__file__).with_name("pods.yaml").read_text()
PEER = "/cgi-bin/peer"
WAIT = f"sextant wait --timeout={PATIENCE_SECONDS // 2}s"
MARKER = "@@@ next step @@@"
POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: server}
spec:
  podSelector: {matchLabels: {app: server}}
  ingress: [{from: [{podSelector: {matchLabels: {app: ALLOWED}}}]}]
"""
GREEDY_POD = """
apiVersion: v1
kind: Pod
metadata: {name: greedy}
spec:
  restartPolicy: Never
  containers:
    - name: greedy
      image: sextant.local/hello:1
      imagePullPolicy: Never
      command: [dd, if=/dev/zero, of=/dev/null, bs=128M, count=1]
      resources: {limits: {memory: 32Mi}}
"""


def on(*profiles: Profile, in_ci: bool = False) -> pytest.MarkDecorator:
    """Run a test on these profiles, by default on all. With ``in_ci``, CI runs it on Debian 13."""
    guests = [
        pytest.param(
            profile, id=profile.name, marks=pytest.mark.ci if in_ci and profile is DEBIAN_13 else pytest.mark.long
        )
        for profile in profiles or PROFILES
    ]
    return pytest.mark.parametrize("guest", guests, indirect=True)


def eventually(command: str, attempts: int = 100) -> str:
    """Return a shell script that repeats a command until it succeeds, and fails if it never does."""
    return f"(for _ in $(seq {attempts}); do {command} && exit 0; sleep 2; done; exit 1)"


def in_client(guest: Guest, script: str, user: str = "root") -> str:
    return guest.ok(f"sextant exec client -- sh -ec {shlex.quote(script)}", user=user)


def download(url: str) -> str:
    return eventually(f"timeout 15 wget -q -O - {url}", attempts=10)


def start_pods(guest: Guest, user: str = "root") -> None:
    guest.ok("sextant image load /opt/hello.tar", user=user)
    guest.ok("sextant apply -f -", stdin=PODS, user=user)
    guest.ok(f"{WAIT} --for=condition=Ready pod/server pod/client", user=user)


def call_through_service(guest: Guest, user: str = "root") -> list[str]:
    """Call the server by its Service's address and by name. Return the caller's addresses as the server saw them."""
    address = guest.ok("sextant get service server -o jsonpath={.spec.clusterIP}", user=user)
    calls = [download(f"http://{host}{PEER}") for host in (address, "server.default.svc.cluster.local")]
    return in_client(guest, "; ".join(calls), user).split()


def assert_transcript(guest: Guest, demo: Demo, user: str = "root", prelude: str = "", exit_code: int = 0) -> None:
    """Run a demonstration's commands in one shell. ``exit_code`` is that of the last."""
    script = "".join(f"echo '{MARKER}'\n{step.command}\n" for step in demo.steps)
    _, *outputs = guest.ok(f"exec 2>&1\n{prelude}\n{script}test $? = {exit_code}", user=user).split(MARKER)
    for step, output in zip(demo.steps, outputs, strict=True):
        assert matches(step.expected, output.splitlines()), f"$ {step.command}{output}"


def assert_first_screen(guest: Guest, user: str = "root") -> None:
    assert_transcript(guest, first_screen(), user)
    traces = guest.ok(eventually("curl -s 'http://127.0.0.1:16686/api/v1/traces?service=shop' | grep trace_id"))
    assert [trace["name"] for trace in json.loads(traces)["traces"]] == ["GET /"]
    visits = guest.ok(eventually("curl -s 'http://127.0.0.1:9090/api/v1/query?query=visits_total' | grep __name__"))
    assert [sample["value"][1] for sample in json.loads(visits)["data"]["result"]] == ["1"]


def assert_clean_stop(guest: Guest, logs: str, user: str = "root") -> None:
    guest.ok("sextant down", user=user)
    lines = guest.ok(f"grep --text -H '' {logs}/*.log").splitlines()
    assert [line for line in lines if re.search(r"level=(error|critical)|Traceback|SIG(SEGV|ILL|ABRT|BUS)", line)] == []
    assert guest.run("pgrep --list-full --full '/opt/sextan[t]|sleep infinit[y]'").out == ""


@pytest.fixture(scope="module")
def cluster(guest: Guest) -> None:
    """Root's cluster, with the pods ``client`` and ``server``."""
    guest.ok("sextant up --detach")
    start_pods(guest)


@on(in_ci=True)
def test_doctor_is_content_before_the_first_start(guest: Guest) -> None:
    if not guest.profile.setups:
        assert guest.run("grep -E '^(overlay|br_netfilter) ' /proc/modules").out == ""
    report = guest.ok("sextant doctor")
    (code,) = re.findall(r"^code +ok +(\w+)", report, re.MULTILINE)
    assert (code == "compiled") == guest.profile.is_compiled


@on(in_ci=True)
def test_a_pod_calls_another_through_a_service_and_by_name(guest: Guest, cluster: None) -> None:
    # Without br_netfilter the call fails, or is masqueraded.
    assert call_through_service(guest) == in_client(guest, "hostname -i").split() * 2
    assert guest.ok("sextant status").startswith("ready")


@on(in_ci=True)
def test_apparmor_confines_a_container(guest: Guest, cluster: None) -> None:
    assert guest.ok("cat /proc/$(pgrep --full '^sleep infinity')/attr/current") == "sextant-default (enforce)\n"


@on(FIREWALLD, WITHOUT_AVX2)
def test_crun_runs_the_pods_and_confines_an_exec(guest: Guest, cluster: None) -> None:
    assert re.search(r"^OCI runtime +ok +crun", guest.ok("sextant doctor"), re.MULTILINE)
    assert in_client(guest, "cat /proc/self/attr/current") == "sextant-default (enforce)\n"
    assert in_client(guest, "cat /proc/self/cgroup") == in_client(guest, "cat /proc/1/cgroup")
    assert in_client(guest, "mknod /dev/other-console c 5 1 2>/dev/null || echo refused") == "refused\n"


@on()
def test_the_first_screen_of_the_readme(guest: Guest, cluster: None) -> None:
    assert_first_screen(guest)


@on(DEBIAN_13)
def test_the_rest_of_the_readme(guest: Guest, cluster: None) -> None:
    """``plan`` and ``why`` exit with 1 on finding the typo, which must not end the shell."""
    assert_transcript(guest, later_screens(), prelude="set +e; PATH=$PATH:/opt/kubectl/usr/bin", exit_code=1)


@on()
def test_a_network_policy_admits_only_the_pods_that_it_names(guest: Guest, cluster: None) -> None:
    call = f"timeout 15 wget -q -O - http://server{PEER}"
    guest.ok("sextant apply -f -", stdin=POLICY.replace("ALLOWED", "another"))
    try:
        in_client(guest, eventually(f"! {call} && ! {call}"))
        guest.ok(f"curl -fsS http://$(sextant get pod server -o jsonpath={{.status.podIP}}):8080{PEER}")
    finally:
        guest.ok("sextant apply -f -", stdin=POLICY.replace("ALLOWED", "client"))
    in_client(guest, download(f"http://server{PEER}"))


@on()
def test_a_container_over_its_memory_limit_is_killed(guest: Guest, cluster: None) -> None:
    guest.ok("sextant apply -f -", stdin=GREEDY_POD)
    reason = "{.status.containerStatuses[0].state.terminated.reason}"
    guest.ok(f"{WAIT} --for=jsonpath='{reason}' pod/greedy")
    assert guest.ok(f"sextant get pod greedy -o jsonpath='{reason}'") == "OOMKilled"


@on(*WORKSTATIONS)
def test_the_cluster_leaves_podman_and_the_vpn_their_addresses(guest: Guest, cluster: None) -> None:
    addresses = guest.ok(
        "sextant get pods,services -A -o 'jsonpath={.items[*].status.podIP} {.items[*].spec.clusterIP}'"
    )
    taken = [ipaddress.ip_network(network) for network in ("10.88.0.0/16", "10.96.0.0/12")]
    used = [ipaddress.ip_address(address) for address in addresses.split() if address != "None"]
    assert len(used) >= 4
    assert [address for address in used if any(address in network for network in taken)] == []
    assert_other_networks_answer(guest)


def assert_other_networks_answer(guest: Guest) -> None:
    assert guest.ok("curl -fsS --max-time 60 http://10.88.7.7") == "Hello from Podman\n"
    assert guest.ok("curl -fsS --max-time 60 http://files.corp.example/download | wc -c") == "200000\n"


@on(*WORKSTATIONS)
def test_a_pod_downloads_through_the_firewall_and_a_link_with_a_small_mtu(guest: Guest, cluster: None) -> None:
    assert in_client(guest, "timeout 120 wget -q -O - http://10.96.5.5/download | wc -c") == "200000\n"


@on(*WORKSTATIONS)
def test_a_pod_resolves_a_name_that_only_the_vpn_serves(guest: Guest, cluster: None) -> None:
    assert "Address: 10.96.5.5" in in_client(guest, eventually("nslookup -type=a files.corp.example.", attempts=5))


@on(FIREWALLD, UFW)
def test_pods_still_reach_services_after_the_firewall_is_reloaded(guest: Guest, cluster: None) -> None:
    guest.ok("firewall-cmd --reload" if guest.profile is FIREWALLD else "ufw reload")
    assert len(call_through_service(guest)) == 2


@on(WITHOUT_AVX2)
@pytest.mark.parametrize("directory", ["with-avx2", "prometheus"], ids=["written-with-avx2", "written-here"])
def test_metrics_are_read_from_blocks(guest: Guest, directory: str) -> None:
    """Prometheus' blocks are converted at the start, so the guest writes blocks of its own and reads those."""
    assert guest.run("grep -w avx2 /proc/cpuinfo").out == ""
    flags = f"--storage.tsdb.path={directory} --storage.tsdb.retention.time=100y --web.listen-address=127.0.0.1:9999"
    answer = guest.ok(f"""
        cd /srv/metrics
        sextant run prometheus {flags} >&2 &
        trap 'kill $!; wait $!' EXIT
        until curl -fs http://127.0.0.1:9999/-/ready >&2; do kill -0 $!; sleep 2; done
        test -n "$(ls {directory}/blocks)"
        curl -fsS http://127.0.0.1:9999/api/v1/query -d 'query=wave[1d]' -d time=1700020000
    """)
    (series,) = json.loads(answer)["data"]["result"]
    written = [(1700000000 + step * 15 + step % 7, pytest.approx(math.sin(step), rel=1e-15)) for step in range(1000)]
    assert [(time, float(value)) for time, value in series["values"]] == written


@on(WITHOUT_AVX2)
def test_the_builder_that_sextant_installs_builds_a_dockerfile(guest: Guest, cluster: None) -> None:
    dockerfile = "FROM sextant.local/hello:1\nRUN echo built by $(id -u)"
    built = guest.ok("mkdir app; cat >app/Dockerfile; sextant image build --load --tag app app 2>&1", stdin=dockerfile)
    assert re.search(r"built by \d+", built)


@on()
def test_the_service_brings_the_cluster_back_after_a_power_cut(guest: Guest, cluster: None) -> None:
    guest.ok("sextant service install")
    guest.ok("sextant apply -f -", stdin="{apiVersion: v1, kind: ConfigMap, metadata: {name: last}, data: {a: kept}}")
    guest.cut_power()
    guest.boot()
    guest.ok(f"systemctl is-active sextant; {eventually('sextant status')}")
    assert guest.ok("sextant get configmap last -o jsonpath={.data.a}") == "kept"
    guest.ok(eventually("sextant exec client -- true"))
    assert in_client(guest, "stat -f -c %T /login; cat /login/password") == "tmpfs\nswordfish"
    assert len(call_through_service(guest)) == 2


@on(in_ci=True)
def test_down_leaves_no_process_and_no_error_in_the_logs(guest: Guest, cluster: None) -> None:
    assert_clean_stop(guest, "/var/lib/sextant/logs")
    if guest.profile in WORKSTATIONS:
        assert "via 192.168.77.1" in guest.ok("ip route show 10.96.0.0/12")
        assert_other_networks_answer(guest)


@on()
def test_an_ordinary_user_runs_a_rootless_cluster(guest: Guest) -> None:
    guest.ok("sextant service uninstall; sextant down; sync")
    guest.cut_power()  # the modules that root's cluster has loaded are gone
    guest.boot()
    report = guest.ok("sextant doctor", user="user")
    guest.ok("sextant up --detach", user="user")
    status = guest.ok("sextant status", user="user")
    assert "the node is rootless" in status
    has_bus = guest.run("test -S /run/user/$(id -u)/bus", user="user").code == 0
    for text in (report, status):
        assert ("limits of memory, CPU and processes have no effect" in text) != has_bus
    start_pods(guest, "user")
    assert len(call_through_service(guest, "user")) == 2
    assert_first_screen(guest, "user")
    assert_clean_stop(guest, "/home/user/.local/state/sextant/logs", "user")
