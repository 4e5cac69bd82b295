"""Sextant beside Docker and inside it. The tests share one guest, and tell one story from top to bottom."""

import re
import shlex
from pathlib import Path

import pytest

from tests.vm.guests import Guest
from tests.vm.profiles import DOCKER
from tests.vm.test_vm_machines import GREEDY_POD, WAIT, eventually, on

pytestmark = [pytest.mark.root, pytest.mark.timeout(0), on(DOCKER)]

PROJECT = Path(__file__).with_name("compose.yaml").read_text()
# The image is little more than /etc. Mounting the rest spares the guest from unpacking it.
RUN = "docker run --detach -v /usr:/usr:ro -v /opt:/opt:ro -e NPY_DISABLE_CPU_FEATURES"
IDLE = "bash -c 'sleep infinity & wait'"
UP = "sextant up --detach --only node"
CALL_FROM_STRANGER = "sextant compose exec -T stranger timeout 10 wget -q -O - http://web:8080/note"


@pytest.fixture(scope="module", autouse=True)
def docker(guest: Guest) -> None:
    """The image ``debian``, and a web server in a container that Docker starts at every boot."""
    guest.ok(f"""
        tar -C / -c bin sbin lib lib64 etc --no-recursion tmp root run var/lib | docker import - debian
        {RUN} --restart always --hostname neighbour -p 8099:80 debian busybox httpd -f -h /etc
    """)


def assert_docker_answers(guest: Guest) -> None:
    assert guest.ok(eventually("curl -fsS http://10.0.2.15:8099/hostname", attempts=10)) == "neighbour\n"


def unload_bridge_netfilter(guest: Guest) -> None:
    """Debian's Docker 26 loads the module. Since 27.3, Docker does not."""
    guest.ok("rmmod br_netfilter; test ! -e /proc/sys/net/bridge")  # modprobe would remove all bridges too


def in_project(guest: Guest, script: str) -> str:
    return guest.ok(f"exec 2>&1; cd shop; {script}", user="user")


def write_note(guest: Guest, text: str) -> None:
    in_project(guest, f"sextant compose exec -T web sh -c 'echo {text} >/data/note'")
    assert served_note(guest) == text


def served_note(guest: Guest) -> str:
    return guest.ok(eventually("curl -fs --max-time 20 http://127.0.0.1:8080/note", attempts=40)).strip()


def in_container(guest: Guest, name: str, script: str, stdin: str = "") -> str:
    return guest.ok(f"docker exec -i {name} sh -ec {shlex.quote(script)} 2>&1", stdin=stdin)


def test_a_privileged_container_runs_a_pod_within_its_memory_limit(guest: Guest) -> None:
    guest.ok(f"{RUN} --name privileged --privileged debian {IDLE}")
    assert re.search("cgroups +ok +version 2", in_container(guest, "privileged", "sextant doctor"))
    in_container(guest, "privileged", f"{UP}; sextant image load /opt/hello.tar")
    in_container(guest, "privileged", "sextant apply -f -", GREEDY_POD)
    reason = "{.status.containerStatuses[0].state.terminated.reason}"
    in_container(guest, "privileged", f"{WAIT} --for=jsonpath='{reason}'=OOMKilled pod/greedy; sextant down")
    assert_docker_answers(guest)


def test_a_user_runs_a_compose_project_without_br_netfilter(guest: Guest) -> None:
    unload_bridge_netfilter(guest)
    guest.ok("mkdir shop; cat >shop/compose.yaml", stdin=PROJECT, user="user")
    in_project(guest, f"{UP}; sextant image load /opt/hello.tar")
    assert "Container shop-web-1 Started" in in_project(guest, "sextant compose up --detach")
    write_note(guest, "saved")
    # Each network is a bridge, so containers are separated all the same. The stranger cannot resolve the name.
    address = in_project(guest, "sextant compose exec -T web hostname -i").split()[-1]
    assert in_project(guest, f"{CALL_FROM_STRANGER.replace('web', address)} || echo $?").endswith("143\n")
    assert_docker_answers(guest)


def test_the_node_resolves_names_after_resolv_conf_is_replaced(guest: Guest) -> None:
    """The new name server is on the machine's loopback, as that of systemd-resolved is."""
    keeper = "$(cat /home/user/.local/state/sextant/run/keeper.lock)"
    lookup = f"nsenter --target {keeper} --net --mount getent ahostsv4 registry.test"
    guest.ok("""
        dnsmasq --no-resolv --bind-interfaces --listen-address=127.0.0.53 --host-record=registry.test,192.0.2.9
        echo 'nameserver 127.0.0.53' >/etc/resolv.new
        mv /etc/resolv.new /etc/resolv.conf
    """)
    assert guest.ok(eventually(lookup, attempts=5)).startswith("192.0.2.9")


def test_the_project_is_backed_up_and_restored(guest: Guest) -> None:
    in_project(guest, "sextant backup ~/backup.tar.gz")
    write_note(guest, "spoilt")
    in_project(guest, "sextant down; mv ~/.local/state/sextant ~/lost")
    in_project(guest, "sextant restore ~/backup.tar.gz; sextant up --detach; sextant image load /opt/hello.tar")
    assert served_note(guest) == "saved"
    assert_docker_answers(guest)


def test_the_project_runs_after_a_reboot(guest: Guest) -> None:
    guest.ok("sync")
    guest.cut_power()
    guest.boot()
    unload_bridge_netfilter(guest)
    in_project(guest, "sextant up --detach")
    assert served_note(guest) == "saved"
    assert_docker_answers(guest)


def test_workloads_are_separated_before_and_after_the_doctors_fix(guest: Guest) -> None:
    in_project(guest, "sextant dev --once")
    assert served_note(guest) == "saved"
    assert in_project(guest, f"{CALL_FROM_STRANGER} || echo $?").endswith("143\n")
    guest.ok("echo 'user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user")
    assert re.search("network policy +ok +enforced", in_project(guest, "sextant doctor --fix --yes"))
    unload_bridge_netfilter(guest)
    guest.ok("systemctl restart systemd-modules-load")  # as at the next boot
    assert in_project(guest, f"{CALL_FROM_STRANGER} || echo $?").endswith("143\n")
    assert served_note(guest) == "saved"
    in_project(guest, "sextant down")
    assert_docker_answers(guest)


def test_an_unprivileged_container_names_what_cannot_run(guest: Guest) -> None:
    guest.ok(f"{RUN} --name plain --network none debian {IDLE}")
    missing = "CAP_SYS_ADMIN, CAP_NET_ADMIN, writable cgroups"
    report = guest.run("docker exec plain sextant doctor")
    assert report.code == 3
    assert re.search(f"isolation +missing +{missing} .*--privileged", report.out)
    started = in_container(guest, "plain", "sextant up --detach --install")
    assert f"no node: missing {missing}" in started
    assert "pods, 'dev' and 'compose' cannot run" in started
    in_container(guest, "plain", "sextant status; sextant down")
