"""More generated Compose files beside Docker Compose, and the keys that it lacks or refuses."""

import os

import pytest

from tests.support.clusters import needs_node
from tests.support.docker.compose import reach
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


def test_a_file_for_another_machine_is_refused(compose, docker, folder):
    (folder / "compose.yaml").write_text(f"""
        services:
          a: {{{SLEEPER}, logging: {{driver: syslog}}, gpus: all, platform: linux/s390x, cpus: 999,
              ulimits: {{memlock: -1, nofile: -1}}, external_links: [absent],
              networks: {{default: {{ipv4_address: 10.0.0.9, ipv6_address: "fd00::9"}}}}}}
        networks:
          default: {{enable_ipv6: true, ipam: {{config: [{{subnet: 10.0.0.0/8}}, {{subnet: "fd00::/64"}}]}}}}
    """)
    refused = sextant_compose(docker, folder, "up", "--detach")
    for word in ("logging.driver syslog", "gpus", "platform", "enable_ipv6", "ulimits.nofile", "ipam"):
        assert word in refused.err
    assert (refused.code, compose("ps", "--all", "--quiet").out) == (1, "")


@pytest.mark.parametrize("seeds", [range(3, 9), range(12, 18)], ids=["open", "firewall"])
def test_exit_codes_and_reach_differ_only_in_accepted_ways(real_docker, docker, tmp_path, seeds):
    with reach.with_servers(real_docker, is_docker=True) as theirs, reach.with_servers(docker, is_docker=False) as ours:
        reach.set_firewall((theirs, ours), seeds[0])
        assert {seed: found for seed in seeds if (found := reach.compare(theirs, ours, tmp_path, seed))} == {}


@pytest.mark.parametrize("seed", range(3, 7))
def test_generated_files_with_builds_differ_only_in_accepted_ways(real_docker, docker, tmp_path, seed):
    assert compare(real_docker, docker, tmp_path, seed, builds=True) == []


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", os.environ.get("SEXTANT_TEST_COMPOSE_SEEDS", "7 8").split())
def test_the_two_composes_in_turns_do_what_docker_compose_does_alone(real_docker, docker, tmp_path, seed):
    assert compare_in_turns(real_docker, docker, tmp_path, int(seed), builds=True) == []
