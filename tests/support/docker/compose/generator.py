"""Seeded Compose projects. Each deals all of ``FEATURES`` out to about ten services, in other combinations."""

import random
from pathlib import Path

import yaml

SERVER = "trap 'exit 0' TERM USR1; sleep 1000 & wait"
# `##` stands for a number of the seed, from 100 to 249, and DISK for a block device.
COMMON = """
services:
  peer:
    image: busybox
    command: [httpd, -f, -p, "8080"]
    stop_signal: KILL
    ipc: shareable
    volumes: ["lent:/mnt/lent", "./folder:/mnt/lent-folder"]
    networks: {default: {aliases: [alias]}, back: }
networks:
  back: {internal: true, attachable: true, labels: {a: b}}
  front: {name: front-##, driver: bridge, driver_opts: {com.docker.network.driver.mtu: 1400}}
  fixed:
    ipam:
      driver: default
      config:
        - {subnet: 10.213.##.0/24, gateway: 10.213.##.254, ip_range: 10.213.##.0/28, aux_addresses: {a: 10.213.##.12}}
volumes:
  lent:
  data: {labels: {a: b}, driver: local}
  filled: {name: filled-##}
  memory: {driver_opts: {type: tmpfs, device: tmpfs, o: "size=1m,uid=70"}}
secrets:
  file: {file: ./folder/file}
  variable: {environment: PASSWORD}
configs:
  file: {file: ./folder/file}
  inline: {content: "a=$PASSWORD\\n"}
"""
FILES = {
    ".env": "PASSWORD=secret\nCOMPOSE_PROFILES=on\n",
    "a.env": "FROM_FILE='a b'\nA=hidden\n",
    "a.labels": "from.file=1\n",
    "base.yaml": "services: {base: {environment: {INHERITED: 1}}}",
    "folder/file": "content\n",
    "seccomp.json": '{"defaultAction":"SCMP_ACT_ALLOW", "syscalls":[{"names": ["sync"], "action": "SCMP_ACT_ERRNO"}]}',
    "app/Dockerfile": "FROM busybox\nRUN ip address | grep inet.[0-9] | grep -v 127.0 | wc -l >/opt/built\n",
    "app/Other": "FROM busybox AS first\nARG A\nRUN (echo $A; grep -c built /etc/hosts) >/opt/built\n"
    "FROM first\nRUN false\n",
}
# After `|` come traits. A feature with the trait `x` shares no service with one that has `-x`, or any of its keys.
FEATURES = """
annotations: {a.b/c: d}
attach: false
blkio_config: {device_read_bps: [{path: DISK, rate: 900mb}], device_read_iops: [{path: DISK, rate: 90000}]}
blkio_config: {device_write_bps: [{path: DISK, rate: 900mb}], device_write_iops: [{path: DISK, rate: 90000}]}
cap_add: [NET_ADMIN, cap_sys_time]
cap_drop: [ALL]
cap_drop: [chown]
cgroup: private
configs: [file, {source: file, target: mnt/config}] | writes
configs: [{source: inline, target: /mnt/inline, mode: 0550}] | writes
container_name: named-## | single
cpu_period: 50000, cpu_quota: 40000 | -cpus
cpus: 0.7 | cpus -deploy
cpuset: "0", cpu_shares: 512
depends_on: {peer: {condition: service_started, restart: true}}
deploy: {replicas: 2} | -single -scale
deploy: {resources: {limits: {cpus: 0.9, memory: 80m, pids: 90}, reservations: {memory: 20m}}} | cpus deploy
deploy: {restart_policy: {condition: on-failure, max_attempts: 3}}
device_cgroup_rules: ["c 1:3 mr"]
devices: ["/dev/null:/dev/extra:rw"]
dns: 127.0.0.9, dns_opt: ["attempts:1"], dns_search: example.test | network
entrypoint: []
entrypoint: env E=1
env_file: a.env
environment: {A: 1, B: "$$(A) é", EMPTY: "", UNSET: , PASSWORD: , a.b: c=d}
expose: [81, 82-83/udp] | network
extends: {file: base.yaml, service: base}
external_links: ["c##-peer-1:outer"], depends_on: [peer] | network
extra_hosts: ["extra.test:127.0.0.9", "six.test=[::2]"] | network
group_add: [wheel, 77]
healthcheck: {disable: true}
healthcheck: {test: "true", interval: 1h, timeout: 20s, retries: 2, start_period: 1h, start_interval: 200ms}
hostname: Named, domainname: example.test | network -uts
init: true
ipc: "service:peer" | -ipc
ipc: none | -ipc
label_file: a.labels
labels: {"a b/c": "é, or =", empty: }
links: ["peer:linked"] | network
logging: {driver: local, options: {max-size: 1m, max-file: 2}}
logging: {driver: none}
mac_address: "02:00:00:00:00:01" | network single -mac
mem_limit: 64m, mem_reservation: 32m, memswap_limit: 100m, mem_swappiness: 10, oom_kill_disable: true | -deploy
network_mode: "service:peer" | -network
network_mode: bridge | -network
network_mode: host | -network
network_mode: none | -network
networks: [back] | network -ports
networks: {default: , front: {priority: 5, aliases: [other], driver_opts: {a: b}}} | network
networks: {fixed: {ipv4_address: 10.213.##.77, link_local_ips: [169.254.1.1]}} | network single
networks: {front: {mac_address: "02:00:00:00:00:02"}} | network single mac
oom_score_adj: 300
pid: "service:peer"
pids_limit: 100 | -deploy
ports: ["127.0.0.1:21##:8080", "127.0.0.1:21##:53/udp"] | network single ports
ports: [{target: 8080, published: "22##", name: web, mode: host}] | network single ports
post_start: [{command: "touch hook", user: postgres, working_dir: /tmp}] | writes
pre_start: [{command: "true"}] | network
pre_stop: [{command: "true"}]
privileged: true
profiles: ["on"]
pull_policy: never
pull_policy: refresh, pull_refresh_after: 9w
read_only: true | -writes
restart: "on-failure:2"
restart: unless-stopped
scale: 2 | -single scale
secrets: [file, {source: variable, target: other}] | writes
secrets: [{source: variable, uid: "70", gid: "100", mode: 0440}] | writes -user
security_opt: ["no-new-privileges:true", "seccomp:unconfined"]
security_opt: ["seccomp=seccomp.json", "label:disable"]
security_opt: ["systempaths=unconfined"]
shm_size: 2m | ipc
stdin_open: true, tty: true
stop_signal: SIGUSR1, stop_grace_period: 2500ms
sysctls: {kernel.msgmax: 9000} | ipc
sysctls: {net.core.somaxconn: 77, net.ipv4.ip_unprivileged_port_start: 500} | network
tmpfs: [/mnt/tmpfs, "/mnt/sized:size=2m,exec,uid=70"]
ulimits: {nofile: {soft: 100, hard: 200}, core: 0}
user: "1234:users" | user
user: postgres | user
userns_mode: host
uts: host | uts
volumes: ["./folder:/mnt/bind:ro,z", "./absent:/mnt/made"]
volumes: ["data:/mnt/volume:ro", "memory:/mnt/memory", /mnt/anonymous]
volumes: ["filled:/opt"]
volumes: [{type: bind, source: folder, target: /mnt/bind, bind: {propagation: rslave, recursive: disabled}}]
volumes: [{type: bind, source: folder/file, target: /mnt/file, read_only: true, bind: {create_host_path: false}}]
volumes: [{type: tmpfs, target: /mnt/mount, tmpfs: {size: 1m, mode: 0770}}]
volumes: [{type: volume, source: data, target: /opt, volume: {nocopy: true}}]
volumes_from: [peer]
working_dir: /new/folder
"""
BUILD = """{
  context: app, dockerfile: Other, target: first, args: {A: 1}, labels: {built: "a b"},
  extra_hosts: ["built:127.0.0.9"], no_cache: true, pull: true, shm_size: 2m, tags: ["tagged:##"]
}"""
NOT_GENERATED = {
    "Docker needs BuildKit for them": "build.additional_contexts build.dockerfile_inline build.secrets build.ssh",
    "only `watch` reads it": "develop.watch",
    "the test's Docker has another socket than the one that Compose mounts": "use_api_socket",
}


def first_disk() -> str:
    devices = (Path("/dev", entry.name) for entry in sorted(Path("/sys/block").glob("*")))
    return next((str(device) for device in devices if device.is_block_device()), "")


def number_of(seed: int) -> int:
    return 100 + seed % 150


def generate(seed: int, disk: str = "", *, builds: bool = True) -> dict:
    def parse(text: str) -> dict:
        return yaml.safe_load(text.replace("##", str(number_of(seed))).replace("DISK", disk))

    chance = random.Random(seed)
    lines = [line for line in FEATURES.strip().splitlines() if disk or "DISK" not in line]
    chance.shuffle(lines)
    hands = [({}, set()) for _ in range(6)]
    for line in lines:
        text, _, traits = line.partition(" | ")
        feature = parse(f"{{{text}}}")
        opposites = {f"-{trait}".removeprefix("--") for trait in traits.split()}
        fitting = [(keys, own) for keys, own in hands if not (keys.keys() & feature.keys() or own & opposites)]
        if not fitting:
            fitting = [({}, set())]
            hands += fitting
        keys, own = chance.choice(fitting)
        keys.update(feature)
        own.update(traits.split())
    document = parse(COMMON) | {"name": f"c{number_of(seed)}"}
    server = {"command": ["sh", "-c", SERVER]}
    for index, (keys, _) in enumerate(hands):
        document["services"][f"s_{index}"] = {"image": "busybox"} | server | keys
    if builds:
        document["services"]["built"] = {"build": parse(BUILD)} | server
        document["services"]["offline"] = {"build": {"context": "app", "network": "none"}} | server
    return document


def write_project(folder: Path, document: dict) -> None:
    for name, text in (FILES | {"compose.yaml": yaml.safe_dump(document)}).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")
