"""Small seeded projects, some of which must fail. Compares exit codes, and what containers and build steps reach.

All servers are the tester's own, in the namespaces of an engine's host: on its loopback, on its other addresses, on
another machine, and in a container of another network. Every other ten seeds run behind a firewall that drops input.
"""

import contextlib
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import yaml

from tests.support.clusters import until
from tests.support.docker.compose import comparison, generator
from tests.support.docker.engines import Engine
from tests.support.rootless import OUTSIDE

HOST, NEIGHBOUR = "203.0.113.253", "203.0.113.254"
LOOPBACK_PORT, HOST_PORT = 7001, 7002
SEEDS_PER_FIREWALL = 10
SET_UP = f"""
ip netns add neighbour
ip link add neighbour type veth peer name eth0 netns neighbour
ip address add {HOST}/30 dev neighbour; ip link set neighbour up
ip -n neighbour address add {NEIGHBOUR}/30 dev eth0; ip -n neighbour link set eth0 up
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
"""
TEAR_DOWN = """
ip link delete neighbour; ip netns delete neighbour
iptables -P INPUT ACCEPT
iptables -D INPUT -i lo -j ACCEPT
iptables -D INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
"""
PROBE = f"""gateway=$(ip route | awk '/^default/ {{print $3}}')
try() {{ busybox nc -w 2 $2 $3 -e true 2>/dev/null && echo $1; }}
try loopback 127.0.0.1 {LOOPBACK_PORT} &
try loopback-by-gateway ${{gateway:-127.0.0.9}} {LOOPBACK_PORT} &
try gateway ${{gateway:-127.0.0.9}} {HOST_PORT} &
try host {HOST} {HOST_PORT} &
try other-address {OUTSIDE} {HOST_PORT} &
try neighbour {NEIGHBOUR} {HOST_PORT} &
try stranger $1 8080 &
wait
"""
ECHO_CLIENT = """#!/bin/sh
printf 'Content-Type: text/plain\\n\\n%s\\n' "$REMOTE_ADDR"
"""
DOCKERFILE = "FROM busybox\nARG STRANGER\nCOPY probe /opt/probe\nRUN sh /opt/probe $STRANGER >/opt/reached\n"
PLACES = (
    'ports: ["23##:8080"]',
    'ports: ["127.0.0.1:23##:8080"]',
    f'ports: ["{HOST}:23##:8080"]',
    'ports: ["23##:8080"], networks: [back, front]',
    'ports: ["23##:8080"], network_mode: bridge',
    "networks: [back]",
    "networks: [fixed]",
    "network_mode: none",
)
# Each is a service's keys, and after `|` the project's.
FAULTS = (
    f'ports: ["127.0.0.1:{LOOPBACK_PORT}:80"]',
    f'ports: ["{HOST_PORT}:80"]',
    'ports: ["127.0.0.1:24##:80", "127.0.0.1:24##:81"]',
    'ports: ["198.51.100.7:24##:80"]',
    "networks: [absent] | networks: {absent: {external: true}}",
    "networks: [twin] | networks: {twin: {ipam: {config: [{subnet: 10.214.0.0/24}]}}}",
    "networks: [plugin] | networks: {plugin: {driver: absent}}",
    "networks: {default: {ipv4_address: 10.0.0.9}}",
    'volumes: ["absent:/mnt/absent"] | volumes: {absent: {external: true}}',
    'volumes: ["plugin:/mnt/plugin:ro"] | volumes: {plugin: {driver_opts: {size: 1g}}}',
    "volumes: [{type: bind, source: gone, target: /mnt/gone, read_only: true, bind: {create_host_path: false}}]",
    "secrets: [absent] | secrets: {absent: {external: true}}",
    "secrets: [absent] | secrets: {absent: {file: gone}}",
    "configs: [absent] | configs: {absent: {external: true}}",
    "devices: [/dev/absent]",
    "gpus: all",
    "runtime: absent",
    "cpuset: '4000'",
    "stop_signal: SIGABSENT",
    "sysctls: {vm.swappiness: 1}",
    "tmpfs: ['/mnt/tmpfs:absent']",
    "env_file: gone",
    "entrypoint: /absent",
    'network_mode: "service:peer", hostname: named',
    "deploy: {restart_policy: {condition: any, max_attempts: 3}}",
)


@dataclass(frozen=True)
class Host:
    """An engine's host with its servers. ``stranger`` is the address of the container on another network."""

    engine: Engine
    stranger: str
    is_docker: bool

    def shell(self, script: str) -> str:
        done = self.engine.cluster.run(["sh", "-ec", script])
        assert done.code == 0, done.err
        return done.out

    def compose(self, folder: Path, *words: str):
        if self.is_docker:
            return comparison.docker_compose(self.engine, folder, *words)
        return comparison.sextant_compose(self.engine, folder, *words, SEXTANT_COMPOSE_HOST_IPS="1")

    def client_seen(self, prefix: str, address: str, port: int) -> str:
        """Call a published port, and say whether the server saw the client's own address."""
        url = f"http://{address}:{port}/cgi-bin/client"
        answer = self.shell(f"{prefix} timeout 4 busybox wget -qO- {url} 2>/dev/null || true").strip()
        own = NEIGHBOUR if prefix else address
        return answer and ("the client's" if own in answer else "another")


@contextlib.contextmanager
def with_servers(engine: Engine, *, is_docker: bool) -> Iterator[Host]:
    with contextlib.ExitStack() as stack:
        bare = Host(engine, "", is_docker)
        bare.shell(SET_UP)
        stack.callback(bare.shell, TEAR_DOWN)
        empty = engine.cluster.root / "empty"
        empty.mkdir(exist_ok=True)
        httpd = ["busybox", "httpd", "-f", "-h", str(empty), "-p"]
        stack.enter_context(engine.cluster.running([*httpd, f"127.0.0.1:{LOOPBACK_PORT}"]))
        stack.enter_context(engine.cluster.running([*httpd, f"0.0.0.0:{HOST_PORT}"]))
        stack.enter_context(engine.cluster.running(["ip", "netns", "exec", "neighbour", *httpd, str(HOST_PORT)]))
        engine.ok("POST", "/networks/create", {"Name": "strangers", "IPAM": {"Config": [{"Subnet": "10.214.0.0/24"}]}})
        stack.callback(engine.ok, "DELETE", "/networks/strangers")
        stranger = engine.start("exec httpd -f -p 8080", HostConfig={"NetworkMode": "strangers"})
        stack.callback(engine.ok, "DELETE", f"/containers/{stranger}", force="1")
        address = engine.inspect(stranger)["NetworkSettings"]["Networks"]["strangers"]["IPAddress"]
        probe = f"set -- {address}; set +e\n{PROBE}"
        until(lambda: {"loopback", "host", "neighbour", "stranger"} <= set(bare.shell(probe).split()))
        yield Host(engine, address, is_docker)


def has_firewall(seed: int) -> bool:
    return bool(seed // SEEDS_PER_FIREWALL % 2)


def generate(seed: int, stranger: str) -> dict:
    """Return a project with one service of the large generator, and one that probes. A third of them have a fault."""

    def parse(text: str) -> dict:
        return yaml.safe_load(f"{{{text}}}".replace("##", str(generator.number_of(seed))))

    chance = random.Random(f"reach {seed}")
    document = generator.generate(seed, generator.first_disk(), builds=False)
    dealt = document["services"]
    probe = {"command": "httpd -f -p 8080 -h /www", "stop_signal": "KILL", "volumes": ["./www:/www:ro"]}
    probe |= parse(chance.choice(PLACES))
    if chance.random() < 0.25:
        network = chance.choice([{}, {}, {"network": "host"}, {"network": "none"}])
        probe["build"] = {"context": "probing", "args": {"STRANGER": stranger}, "no_cache": True} | network
    else:
        probe["image"] = "busybox"
    chosen = chance.choice(sorted(dealt.keys() - {"peer"}))
    if any(isinstance(mount, dict) and mount.get("type") == "tmpfs" for mount in dealt[chosen].get("volumes", ())):
        dealt[chosen].pop("pre_start", None)  # with both, Docker's own `up` fails with "get: no such volume"
    document["services"] = {"peer": dealt["peer"], chosen: dealt[chosen], "probe": probe}
    if seed % 3 == 0:
        own, _, resources = FAULTS[seed // 3 % len(FAULTS)].partition(" | ")
        document["services"]["faulty"] = {"image": "busybox", "command": "sleep 1000", "stop_signal": "KILL"} | parse(
            own
        )
        for section, entries in parse(resources).items():
            document[section] |= entries
    return document


def write_project(folder: Path, document: dict) -> None:
    generator.write_project(folder, document)
    files = {"probing/Dockerfile": DOCKERFILE, "probing/probe": PROBE, "www/cgi-bin/client": ECHO_CLIENT}
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")
        (folder / name).chmod(0o755)


def observe(host: Host, folder: Path, seed: int) -> tuple[dict, dict, str]:
    """Return what is seen from outside, what ``comparison.observe`` sees, and the output of ``up``."""
    document, number = generate(seed, host.stranger), generator.number_of(seed)
    write_project(folder, document)
    seen, inspected = {}, {}
    try:
        started = host.compose(folder, "up", "--detach", "--build")
        seen["exit code of up"] = started.code
        if started.code == 0:
            container, port = f"c{number}-probe-1", int(f"23{number}")
            reached = host.engine.exec(container, f"set -- {host.stranger}\n{PROBE}").out
            seen["a container reaches"] = sorted(reached.split())
            seen["a build step reaches"] = sorted(host.engine.exec(container, "cat /opt/reached").out.split())
            seen["exit code of exec"] = host.compose(folder, "exec", "-T", "probe", "sh", "-c", f"exit {seed % 7}").code
            if "ports" in document["services"]["probe"]:
                seen["address of a neighbour"] = host.client_seen("ip netns exec neighbour", HOST, port)
                seen["address of a local client"] = host.client_seen("", "127.0.0.1", port)
            inspected = comparison.observe(host.engine, folder, seed, is_docker=host.is_docker)
            del inspected[f"container /{container}"]  # its image has what the build step reached
            for one in inspected.values():
                if isinstance(one, dict) and one.get("HostConfig", {}).get("NetworkMode") == "host":
                    one["inside"] |= {"addresses": [], "links": []}  # other projects have theirs on the host too
    finally:
        seen["exit code of down"] = host.compose(folder, "down", "--volumes", "--timeout=1", "--rmi=local").code
    return seen, inspected, started.err


def compare(theirs: Host, ours: Host, folder: Path, seed: int) -> list[str]:
    """Return the differences that are not accepted. The hosts must have the firewall of ``seed``."""
    with ThreadPoolExecutor(1) as pool:
        of_docker = pool.submit(observe, theirs, folder / f"docker{seed}", seed)
        actual, inspected, output = observe(ours, folder / str(seed) / f"c{generator.number_of(seed)}", seed)
    expected, dockers_inspected, dockers_output = of_docker.result()
    if actual["exit code of up"] != expected["exit code of up"]:
        codes = f"Docker {expected['exit code of up']}, Sextant {actual['exit code of up']}"
        return [f"exit code of up: {codes}\n{dockers_output[-300:]}\n{output[-500:]}"]
    assert bool(expected["exit code of up"]) == (seed % 3 == 0), f"the generator is wrong: {dockers_output[-300:]}"
    lines = [f"{key}: Docker {value}, Sextant {actual[key]}" for key, value in expected.items() if actual[key] != value]
    unaccepted = [line for line in lines if not any(pattern.match(line) for pattern in comparison.ACCEPTED)]
    return unaccepted + comparison.unaccepted(dockers_inspected, inspected)


def set_firewall(hosts: tuple[Host, Host], seed: int) -> None:
    for host in hosts:
        host.shell(f"iptables -P INPUT {'DROP' if has_firewall(seed) else 'ACCEPT'}")
