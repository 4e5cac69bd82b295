"""More generated Compose files beside Docker Compose, and the keys that it lacks or refuses."""

import os

import pytest

from tests.support.clusters import needs_node
from tests.support.docker.compose.comparison import compare, compare_in_turns, sextant_compose

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(400)]

SLEEPER = "image: busybox, command: sleep 1000, stop_signal: KILL"


@pytest.fixture
def folder(docker, tmp_path):
    yield tmp_path
    assert sextant_compose(docker, tmp_path, "down", "--volumes").code == 0


@pytest.fixture
def compose(docker, folder):
    def run(*words):
        result = sextant_compose(docker, folder, *words)
        assert result.code == 0, result.err
        return result

    return run


def test_secrets_have_their_owners_in_a_read_only_container(compose, folder):
    (folder / "key").write_text("password")
    (folder / "key").chmod(0o600)
    (folder / "compose.yaml").write_text(f"""
        services:
          a: {{{SLEEPER}, user: nobody, read_only: true, tmpfs: /run, configs: [inline],
              secrets: [key, {{source: key, target: owned, uid: "70", gid: "71", mode: 0400}}]}}
          b: {{{SLEEPER}, volumes: [".:/run/secrets:ro"], use_api_socket: true}}
        secrets: {{key: {{file: key}}}}
        configs: {{inline: {{content: text}}}}
    """)
    compose("up", "--detach")
    compose("restart", "a")
    script = "cd /run/secrets; cat owned key /inline; stat -c ' %a %u:%g' owned"
    assert compose("exec", "a", "sh", "-c", script).out == "passwordtext 400 70:71\n"
    assert compose("exec", "b", "sh", "-c", "test -S /var/run/docker.sock && cat /run/secrets/key").out == "password"


def test_a_file_for_another_machine_runs_with_warnings(compose, folder):
    (folder / "compose.yaml").write_text(f"""
        services:
          a: {{{SLEEPER}, logging: {{driver: syslog}}, gpus: all, platform: linux/s390x, cpus: 999,
              ulimits: {{memlock: -1, nofile: -1}}, external_links: [absent],
              networks: {{default: {{ipv4_address: 10.0.0.9, ipv6_address: "fd00::9"}}}}}}
        networks:
          default: {{enable_ipv6: true, ipam: {{config: [{{subnet: 10.0.0.0/8}}, {{subnet: "fd00::/64"}}]}}}}
    """)
    warnings = compose("up", "--detach").err
    for word in ("logging.driver syslog", "gpus", "platform", "enable_ipv6", "ulimits.nofile", "ipam"):
        assert word in warnings
    assert compose("ps", "--services", "--status=running").out == "a\n"


@pytest.fixture
def other_machine(docker):
    """The address of a web server in a network namespace beside the engine's host."""
    script = """
        ip netns add other
        ip link add other type veth peer name eth0 netns other
        ip address add 203.0.113.253/30 dev other; ip link set other up
        ip -n other address add 203.0.113.254/30 dev eth0; ip -n other link set eth0 up
    """
    assert docker.cluster.run(["sh", "-ec", script]).code == 0
    with docker.cluster.running(["ip", "netns", "exec", "other", "busybox", "httpd", "-f"]):
        yield "203.0.113.254"
    docker.cluster.run(["ip", "netns", "delete", "other"])


def test_workloads_on_an_internal_network_reach_no_other_machine(docker, folder, other_machine):
    server = "image: busybox, command: httpd -f, stop_signal: KILL"
    (folder / "compose.yaml").write_text(f"""
        x-sextant: {{kubernetes: true}}
        services:
          inner: {{{server}, networks: [back], volumes: [".:/run/secrets:ro"]}}
          outer: {{{server}, networks: [back, default]}}
        networks: {{back: {{internal: true}}}}
    """)
    started = sextant_compose(docker, folder, "up", "--detach")
    assert started.code == 0, started.err
    script = f"nc -w 9 outer 80 -e true && echo service; nc -w 3 {other_machine} 80 -e true && echo machine"
    assert sextant_compose(docker, folder, "exec", "outer", "sh", "-c", script).lines == ["service", "machine"]
    assert sextant_compose(docker, folder, "exec", "inner", "sh", "-c", script).lines == ["service"]


@pytest.mark.parametrize("seed", range(3, 7))
def test_generated_files_with_builds_differ_only_in_accepted_ways(real_docker, docker, tmp_path, seed):
    assert compare(real_docker, docker, tmp_path, seed, builds=True) == []


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", os.environ.get("SEXTANT_TEST_COMPOSE_SEEDS", "7 8").split())
def test_the_two_composes_in_turns_do_what_docker_compose_does_alone(real_docker, docker, tmp_path, seed):
    assert compare_in_turns(real_docker, docker, tmp_path, int(seed), builds=True) == []
