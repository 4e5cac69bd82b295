"""Starts one project on each engine, and reports how its containers, networks and volumes differ."""

import random
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from sextant._systems.containers.runtime.spec.restricted_capabilities import names_withheld
from tests.support.clusters import Result
from tests.support.docker.compose.generator import first_disk, generate, number_of, write_project
from tests.support.docker.differential import settings
from tests.support.docker.differential.comparison import differences
from tests.support.docker.differential.symbols import Symbols
from tests.support.docker.engines import Engine
from tests.support.peers import peer

VIEWS = settings.VIEWS | {
    "neighbours": "for n in peer alias linked outer localhost; do nc -w 5 $n 8080 -e true 2>&- && echo $n; done",
    "privileges": "grep -E '^(Cap|NoNewPrivs|Seccomp:)' /proc/self/status",  # process 1 may be the peer's
    "given files": "for f in /run/secrets/* /file /mnt/config /mnt/inline /opt/built; do"
    " [ -e $f ] && stat -c '%n %a %u:%g' $f && grep -H . $f; done",
    "addresses": r"ip address | grep -oE '(02:00:00|10\.213|169\.254)[^ ]*'",
    "process": r"tr '\0' ' ' </proc/1/cmdline; echo; cat /proc/1/oom_score_adj /proc/sys/kernel/msgmax",
}
_VIEWS_OF_PROCESS_1 = {"process", "ulimits", "user", "variables"}
LOOK = "exec 2>&1\n" + "\n".join(f"echo '=={name}'; ({script})" for name, script in VIEWS.items())


def read_patterns(name: str) -> list[re.Pattern]:
    lines = Path(__file__).with_name(name).read_text(encoding="utf-8").splitlines()
    return [re.compile(line) for line in lines if line and not line.startswith("#")]


ACCEPTED = read_patterns("accepted.txt")
ACCEPTED_WITHOUT_ROOT = ACCEPTED + read_patterns("accepted_without_root.txt")
BETWEEN_TURNS = ("ps", "logs", "stop --timeout=1", "stop --timeout=1 {}", "restart --timeout=1 s_0", "kill {}")
UNORDERED = ("Binds", "Env", "ExtraHosts", "Ulimits")
"""What Compose makes of Go's maps."""


def docker_compose(engine: Engine, folder: Path, *words: str) -> Result:
    command = ["env", f"--chdir={folder}", peer("docker-compose"), *words]
    return engine.cluster.run(command, env=engine.variables | {"DOCKER_BUILDKIT": "0"}, timeout=300)


def sextant_compose(engine: Engine, folder: Path, *words: str, **variables: str) -> Result:
    command = ["env", f"--chdir={folder}", str(Path(sys.executable).with_name("sextant")), "compose", "--yes", *words]
    variables["SEXTANT_DATA_DIR"] = str(engine.cluster.data_dir)
    return engine.cluster.run(command, env=variables, timeout=300)


def normalized(value: Any, key: str = "") -> Any:
    """Leave out what is null or an empty list or mapping, which mean the same in a request."""
    if isinstance(value, dict) and key != "ExposedPorts":
        entries = {name: normalized(inner, name) for name, inner in value.items()}
        return {name: inner for name, inner in entries.items() if inner not in (None, [], {})}
    if isinstance(value, list) and key == "Mounts":
        return {mount.get("Destination") or mount["Target"]: normalized(mount) for mount in value}
    if isinstance(value, list) and key in UNORDERED:
        return sorted(value, key=str)
    return value


def as_restricted(line: str) -> str:
    """Take MKNOD and SETFCAP and add a seccomp filter, as Sextant does if a folder of the machine is writable."""
    name, value = line.split()
    if name == "Seccomp:":
        return "Seccomp:\t2"
    return f"{name}\t{int(value, 16) & ~(1 << 27 | 1 << 31):0{len(value)}x}"


def observe(engine: Engine, folder: Path, seed: int, *, is_docker: bool) -> dict:
    symbols = Symbols(str(folder), number_of(seed), str(engine.cluster.data_dir))
    filters = {"label": [f"com.docker.compose.project=c{number_of(seed)}"]}
    seen = {}
    for summary in engine.ok("GET", "/containers/json", all="1", filters=filters):
        details = engine.ok("GET", f"/containers/{summary['Id']}/json")
        inside = {}
        for section in symbols.abstract(engine.exec(summary["Id"], LOOK).out).split("==")[1:]:
            name, *lines = section.splitlines()
            inside[name] = sorted(lines)
        assert inside.keys() == VIEWS.keys(), details["State"]
        writes_folder = any(mount["Type"] == "bind" and mount["RW"] for mount in details["Mounts"])
        is_approved = names_withheld(details["HostConfig"]["CapAdd"] or ())  # by --yes
        if is_docker and writes_folder and not is_approved:
            inside["privileges"] = list(map(as_restricted, inside["privileges"]))
        kept = {key: details[key] for key in ("Path", "Args", "Config", "HostConfig", "Mounts", "NetworkSettings")}
        seen[f"container {details['Name']}"] = kept | {"inside": inside}
    for network in engine.ok("GET", "/networks", filters=filters):
        seen[f"network {network['Name']}"] = network
    for volume in engine.ok("GET", "/volumes", filters=filters)["Volumes"]:
        if "com.docker.compose.volume" in volume["Labels"]:
            seen[f"volume {volume['Name']}"] = volume
    tagged = engine.request("GET", f"/images/tagged:{number_of(seed)}/json")
    return normalized(symbols.abstract(seen)) | {"image tagged": tagged.status}


def run(engine: Engine, compose, folder: Path, seed: int, *, builds: bool) -> dict:
    write_project(folder, generate(seed, first_disk(), builds=builds))
    subprocess.run(["chown", "-R", f"--reference={engine.cluster.root}", folder], check=True)
    try:
        started = compose(engine, folder, "up", "--detach", "--build")
        assert started.code == 0, started.err
        return observe(engine, folder, seed, is_docker=compose is docker_compose)
    finally:
        ended = compose(engine, folder, "down", "--volumes", "--timeout=1")
        assert ended.code == 0, ended.err


def run_in_turns(
    engine: Engine, composes: list, folder: Path, seed: int, *, builds: bool, like: list | None = None
) -> list[dict]:
    """Give the project to each of ``composes`` in turn. Return what is seen after each ``up``, and what is left.

    In the turns that ``like`` gives to ``sextant compose``, what is seen is adjusted to that one's restrictions.
    """
    write_project(folder, generate(seed, first_disk(), builds=builds))
    chance, seen = random.Random(seed), []
    filters = {"label": [f"com.docker.compose.project=c{number_of(seed)}"]}

    def do(compose, *words):
        done = compose(engine, folder, *words)
        assert done.code == 0, f"{compose.__name__} {words}: {done.err}"
        assert "data will be lost" not in done.out + done.err
        return done

    try:
        for turn, compose in enumerate(composes):
            if turn:
                services = sorted(do(compose, "ps", "--services").lines)
                do(compose, *chance.choice(BETWEEN_TURNS).format(chance.choice(services)).split())
            # A switch must recreate by itself. Docker Compose alone is told to, so that the same is compared.
            is_forced = turn and compose is composes[turn - 1]
            do(compose, "up", "--detach", *(["--force-recreate"] if is_forced else []))
            state = observe(engine, folder, seed, is_docker=bool(like) and like[turn] is sextant_compose)
            seen.append(state | {"data": mark_volumes(engine, filters, turn)})
    finally:
        do(composes[-2], "down", "--volumes", "--timeout=1", "--rmi=local")
    images = engine.ok("GET", "/images/json", filters={"reference": [f"c{number_of(seed)}-*"]})
    left = [f"image {one['RepoTags']}" for one in images]
    left += [f"container {one['Names']}" for one in engine.ok("GET", "/containers/json", all="1", filters=filters)]
    left += [f"network {one['Name']}" for one in engine.ok("GET", "/networks", filters=filters)]
    left += [f"volume {one['Name']}" for one in engine.ok("GET", "/volumes", filters=filters)["Volumes"]]
    return [*seen, {"left": sorted(left)}]


def mark_volumes(engine: Engine, filters: dict, turn: int) -> dict:
    """Leave a file in each volume that has a folder of its own, and return those of earlier turns, by mount."""
    volumes = {one["Name"]: one for one in engine.ok("GET", "/volumes")["Volumes"] if not one["Options"]}
    folders = {
        f"{summary['Names'][0]}:{mount['Destination']}": Path(volumes[mount["Name"]]["Mountpoint"])
        for summary in engine.ok("GET", "/containers/json", all="1", filters=filters)
        for mount in summary["Mounts"]
        if mount.get("Name") in volumes
    }
    found = {key: sorted(file.name for file in folder.glob(".turn*")) for key, folder in folders.items()}
    for folder in folders.values():
        (folder / f".turn{turn}").touch()
    return found


def unaccepted(theirs: dict, ours: dict, accepted: list[re.Pattern] = ACCEPTED) -> list[str]:
    return [
        f"{name}: {difference}"
        for name in sorted(theirs.keys() | ours.keys())
        for difference in differences(name.split()[0], theirs.get(name), ours.get(name))
        if not (difference.is_accepted or any(pattern.match(str(difference)) for pattern in accepted))
    ]


def compare(theirs: Engine, ours: Engine, folder: Path, seed: int, *, builds: bool) -> list[str]:
    expected = run(theirs, docker_compose, folder / "docker", seed, builds=builds)
    return unaccepted(expected, run(ours, sextant_compose, folder / f"c{number_of(seed)}", seed, builds=builds))


def compare_without_root(theirs: Engine, ours: Engine, seed: int, *, builds: bool) -> list[str]:
    expected = run(theirs, docker_compose, theirs.cluster.root / f"docker{seed}", seed, builds=builds)
    actual = run(ours, sextant_compose, ours.cluster.root / f"c{number_of(seed)}", seed, builds=builds)
    for container in (one for seen in (expected, actual) for name, one in seen.items() if name.startswith("container")):
        inside = container["inside"]
        # The kernel sorts groups by the machine's ids.
        inside["user"] = [" ".join(sorted(re.split(r"[\s,]|groups=", line))) for line in inside["user"]]
        if container["HostConfig"].get("Init"):  # this engine has no init program, so process 1 is another
            container["inside"] = {view: inside[view] for view in inside.keys() - _VIEWS_OF_PROCESS_1}
    return unaccepted(expected, actual, ACCEPTED_WITHOUT_ROOT)


def compare_in_turns(theirs: Engine, ours: Engine, folder: Path, seed: int, *, builds: bool) -> list[str]:
    """Compare the two Composes, which take turns on our engine, with Docker Compose alone on Docker's."""
    pair = [docker_compose, sextant_compose] if seed % 2 else [sextant_compose, docker_compose]
    composes = [*pair, pair[0]]
    expected = run_in_turns(theirs, [docker_compose] * 3, folder / "docker", seed, builds=builds, like=composes)
    actual = run_in_turns(ours, composes, folder / f"c{number_of(seed)}", seed, builds=builds)
    return [
        f"turn {turn}: {difference}"
        for turn, (of_docker, of_both) in enumerate(zip(expected, actual, strict=True))
        for difference in unaccepted(of_docker, of_both)
    ]
