"""How long a user waits: for ``sextant up`` beside etcd and kube-apiserver, and for commands beside the originals.

``up`` and ``get`` need root, and the ports and pod bridge of a default cluster. Both sides take turns, and the figures
are medians of wall time. SEXTANT_SCALE=0.2 takes a fifth of the rounds.
"""

import asyncio
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.kubernetes.scale import SCALE, sextant
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.process_status import Phase, load_states
from sextant._cluster.systems import SYSTEMS
from sextant._tools.testkit.kube_apiserver import Commands, started

STARTS, GETS, PODS = max(1, int(5 * SCALE)), max(3, int(30 * SCALE)), 20
ORIGINALS = tuple(program(name, name) for name in ("kube-apiserver", "etcd"))
RULES = "groups: [{name: g, rules: [{alert: Down, expr: up == 0, annotations: {summary: '{{ $labels.job }}'}}]}]"
CONFIG = "{rule_files: [rules.yml], scrape_configs: [{job_name: a, static_configs: [{targets: ['a:80']}]}]}"


def scenarios() -> list[Scenario]:
    kubectl = program("kubectl", "kubectl", "version", "--client")
    return [
        Scenario(
            "up", "'sextant up --detach' on an existing directory, beside etcd and kube-apiserver alone", up, ORIGINALS
        ),
        Scenario("get", "'sextant get pods' beside kubectl, on the same cluster", get, (kubectl,)),
        Scenario("promtool", "'sextant promtool check' beside promtool", promtool, (program("promtool", "promtool"),)),
    ]


def originals() -> Commands | None:
    apiserver, etcd = shutil.which("kube-apiserver"), shutil.which("etcd")
    return Commands([apiserver], [etcd]) if apiserver and etcd else None


def up() -> Iterator[Result]:
    commands, ours, peer = originals(), [], []
    with scratch() as own, scratch() as theirs:
        for _ in range(1 + STARTS):  # the first round makes the directories
            ours.append(start_cluster(own))
            if commands:
                peer.append(asyncio.run(start_originals(commands, theirs)))
    how = f"all default systems and the self-test; the peer's /readyz; {STARTS} restarts"
    label = "`sextant up` of all systems, beside the two originals alone, on"
    again, first = (median(peer[1:]), peer[0]) if peer else (None, None)
    yield Result("startup.up", median(ours[1:]), "s", how, again, label=f"{label} an existing directory")
    yield Result("startup.up.new", ours[0], "s", "one start", first, label=f"{label} a new directory")


def start_cluster(directory: Path) -> float:
    began = CLOCK.monotonic()
    try:
        sextant(directory, "up", "--detach")
        seconds = CLOCK.monotonic() - began
        ready = {state.name for state in load_states(Layout(directory).parts_file) if state.phase is Phase.READY}
        assert ready >= {system.name for system in SYSTEMS if not system.is_optional}, f"only {ready} have started"
        asyncio.run(CLOCK.sleep(2))  # for what is installed in the background, which the next start must load
        return seconds
    finally:
        sextant(directory, "down")


async def start_originals(commands: Commands, directory: Path) -> float:
    async with started(commands, directory) as server:
        return server.ready_seconds


def get() -> Iterator[Result]:
    with scratch() as directory:
        access = f"--kubeconfig={Layout(directory).kubeconfig}"
        command = str(Path(sys.executable).with_name("sextant"))
        clients = [["env", f"SEXTANT_DATA_DIR={directory}", command, access]]
        if kubectl := shutil.which("kubectl"):
            clients.append(["env", kubectl, access, f"--cache-dir={directory / 'cache'}"])
        try:
            sextant(directory, "up", "--detach", "--without=node")
            asyncio.run(CLOCK.sleep(5))
            subprocess.run([*clients[0], "apply", "-f", "-"], input=pods(), check=True, stdout=subprocess.DEVNULL)
            asyncio.run(CLOCK.sleep(2))  # that command has made the supervisor start the fork server
            rounds = [[get_pods(client) for client in clients] for _ in range(1 + GETS)]
        finally:
            sextant(directory, "down")
    tables = [table for turns in rounds for _, table in turns]
    assert len(tables[0]) == 1 + PODS
    assert all(table == tables[0] for table in tables), "the tables differ"
    ours, *peer = (median(seconds for seconds, _ in turns) * 1000 for turns in zip(*rounds[1:], strict=True))
    how, label = f"{GETS} times; kubectl has its discovery cached", f"`sextant get pods`, with {PODS} pods"
    yield Result("startup.get", ours, "ms", how, peer[0] if peer else None, label=label)


def promtool() -> Iterator[Result]:
    programs = [[sys.executable, "-m", "sextant", "promtool"]]
    if original := shutil.which("promtool"):
        programs.append([original])
    with scratch() as directory:
        for subject, text, content in (("rules", RULES, "one rule"), ("config", CONFIG, "one job and one rule")):
            file = directory / f"{subject}.yml"
            file.write_text(text)
            rounds = [[timed([*one, "check", subject, str(file)]) for one in programs] for _ in range(1 + GETS)]
            outputs = {output for turns in rounds for _, output in turns}
            assert len(outputs) == 1, f"the outputs differ: {outputs}"
            ours, *peer = (median(seconds for seconds, _ in turns) * 1000 for turns in zip(*rounds[1:], strict=True))
            name, label = f"startup.promtool-{subject}", f"`promtool check {subject}`, with {content}"
            yield Result(name, ours, "ms", f"{GETS} times", peer[0] if peer else None, label=label)


def timed(command: list[str]) -> tuple[float, str]:
    """Return the seconds that a command takes, and its output."""
    began = CLOCK.monotonic()
    output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return CLOCK.monotonic() - began, output


def pods() -> bytes:
    pod = {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "main", "image": "web:1"}]}}
    return "\n---\n".join(json.dumps(pod | {"metadata": {"name": f"web-{number}"}}) for number in range(PODS)).encode()


def get_pods(client: list[str]) -> tuple[float, list[str]]:
    """Return the seconds that the command takes, and its lines without the age."""
    seconds, output = timed([*client, "get", "pods"])
    return seconds, [line.rpartition(" ")[0] for line in output.splitlines()]
