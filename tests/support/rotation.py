"""The tests that take turns in CI: a slice of the long tier, and a share of the unit tests on another Python.

The long tests are divided into parts: a unit of scheduling (a file, or the files of an ``xdist_group``), a profile of
a virtual machine, or tests that ``CPU_SECONDS`` takes out of their file. A profile is a slice by itself. The other
parts are dealt out, heaviest first, each to the slice that is lightest so far. Only the files' texts are read, so a
commit has the same slices on every machine, and a new test needs no entry here.

As a pytest plugin, this adds ``--slice`` and ``--share``. As a program::

    python -m tests.support.rotation slices          # each slice with its parts
    python -m tests.support.rotation turn COMMIT     # what `.ci/run` adds, as the shell's assignments
    python -m tests.support.rotation weigh FILE      # rows for CPU_SECONDS, from a file of --cpu-times
"""

import math
import os
import shlex
import sys
import zlib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path

import pytest

from tests.support.scheduling import unit_of
from tests.support.tiers import possible_tiers, tier_of
from tests.vm.profiles import NFS_SERVER, PROFILES

ROOT = Path(__file__).parents[2]
MACHINES = [f"vm-{profile.name}" for profile in (*PROFILES, NFS_SERVER)]
PYTHONS = ("3.11", "3.12", "3.13", "3.14")
SHARES = [str(number) for number in range(1, 9)]

SLICE_SECONDS = 360
"""Three minutes on two cores."""
USUAL_SECONDS = {"e2e": 70, "released": 70, "integration": 15, "conformance": 15}
"""The long tests of a file, by its folder."""
LEAST_SECONDS = 5
HEAVY_SECONDS = 90
CPU_SECONDS = {
    "compose-data": 300,
    "compose-meaning": 200,
    "compose-needs": 200,
    "compose-verbs": 290,
    "demos": 250,
    "demos:develop-": 110,
    "demos:last_release": 120,
    "demos:plan-": 50,
    "demos:use-the-mesh": 50,
    "dev-compose": 250,
    "kafka": 120,
    "mesh-shop": 200,
    "released-systems": 250,
    "test_apiserver_differential": 120,
    "test_architecture_rotation": 90,
    "test_cluster_capture_faults": 330,
    "test_docs_site": 120,
    "test_docs_transcripts": 30,
    "test_e2e_delivery": 300,
    "test_e2e_faults": 200,
    "test_e2e_ha": 200,
    "test_e2e_ha_faults": 300,
    "test_e2e_ha_recovery": 150,
    "test_e2e_install": 110,
    "test_e2e_install:pip-git": 300,
    "test_e2e_install:uv-checkout": 300,
    "test_e2e_install:pipx-checkout": 300,
    "test_e2e_install:pipx-git": 300,
    "test_e2e_install:newest_python": 400,
    "test_e2e_install_bare": 150,
    "test_e2e_install_bare:first_screen": 270,
    "test_e2e_install_bare:charts[wheel": 200,
    "test_e2e_install_bare:charts[git": 230,
    "test_e2e_test_command": 150,
    "test_e2e_unattended_upgrade": 250,
    "test_e2e_upgrade": 170,
    "test_e2e_visibility_faults": 200,
    "test_e2e_windows": 340,
    "test_e2e_windows:AnotherCluster": 400,
    "test_e2e_windows:Envtest": 400,
    "test_explore_command": 230,
    "test_released_data": 160,
    "test_released_ha_upgrade": 250,
}
"""Estimates for the heavy parts, at 2 GHz. ``FILE:TEXT`` makes a part of the tests with that text in their names."""

PEERS = {
    "kafka": ["kafka"],
    "node-cluster-tools": ["instrumentation"],
    "test_e2e_site": ["seaweedfs"],
    "test_e2e_windows:AnotherCluster": ["windows"],
    "test_inference_server": ["tritonclient"],
    "test_runtime_trees": ["image-tools"],
    "test_sdks": ["otel-sdks", "telemetrygen"],
}
"""The groups of scripts/install_peers.sh that a part needs besides the usual ones."""
SYSTEM_PACKAGES = {"vm-arm64": ["qemu-system-arm", "qemu-user-static"]}
EXTRAS = {"test_docs_site": ["site"]}


def parts_of_file(path: str) -> list[str]:
    """Return the parts that a file's long tests can be in."""
    if path.startswith("tests/vm/"):
        return MACHINES
    unit = Path(unit_of(ROOT / path)).stem
    return [unit, *(part for part in CPU_SECONDS if part.startswith(f"{unit}:"))]


def part_of(nodeid: str) -> str:
    path, _, name = nodeid.partition("::")
    if path.startswith("tests/vm/"):
        parameters = name.partition("[")[2].removesuffix("]").split("-")
        (machine,) = (machine for machine in MACHINES if machine.removeprefix("vm-") in parameters)
        return machine
    unit, *taken_out = parts_of_file(path)
    return next((part for part in taken_out if part.partition(":")[2] in name), unit)


@cache
def weights() -> dict[str, int]:
    """Return the CPU seconds of each part but the virtual machines."""
    estimates: Counter[str] = Counter()
    for file in ROOT.glob("tests/**/test_*.py"):
        path = file.relative_to(ROOT).as_posix()
        if "long" in possible_tiers(file, path) and not path.startswith("tests/vm/"):
            for part in parts_of_file(path):
                estimates[part] += USUAL_SECONDS.get(Path(path).parts[1], LEAST_SECONDS)
    return {part: CPU_SECONDS.get(part, estimate) for part, estimate in estimates.items()}


def weight_of(parts: Iterable[str]) -> int:
    return sum(weights()[part] for part in parts)


@cache
def slices() -> dict[str, list[str]]:
    """Return the parts of each slice, by its name."""
    count = math.ceil(weight_of(weights()) / SLICE_SECONDS)
    dealt: dict[str, list[str]] = {str(number + 1): [] for number in range(count)}
    for part in sorted(weights(), key=lambda part: (-weights()[part], part)):
        lightest = min(dealt.values(), key=weight_of)
        lightest.append(part)
    return dealt | {machine: [machine] for machine in MACHINES}


def share_of(path: str) -> str:
    return SHARES[zlib.crc32(path.encode()) % len(SHARES)]


def checked(setting: str, value: str, choices: Sequence[str]) -> str:
    if value not in choices:
        raise pytest.UsageError(f"{setting} must be one of {', '.join(choices)}, not {value!r}")
    return value


def turn(commit: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Return what a run of CI adds, and what that needs. The commit decides what the variables leave open."""
    own_python = f"{sys.version_info.major}.{sys.version_info.minor}"
    settings = {
        "SEXTANT_CI_SLICE": list(slices()),
        "SEXTANT_CI_PYTHON": [version for version in PYTHONS if version != own_python],
        "SEXTANT_CI_SHARE": SHARES,
    }
    number = int(commit, 16)
    chosen = {}
    for name, choices in settings.items():
        number, position = divmod(number, len(choices))
        chosen[name] = checked(name, variables.get(name) or choices[position], choices)
    parts = slices()[chosen["SEXTANT_CI_SLICE"]]
    for name, needs in {"slice_peers": PEERS, "slice_packages": SYSTEM_PACKAGES, "slice_extras": EXTRAS}.items():
        chosen[name] = " ".join(need for part in parts for need in needs.get(part, []))
    return chosen | {"slice_parts": " ".join(parts)}


def measured(times: Path) -> Counter[str]:
    seconds: Counter[str] = Counter()
    for line in times.read_text().splitlines():
        cpu, _, tier, _, nodeid = line.split("\t")
        if tier == "long" and not nodeid.startswith("tests/vm/"):
            seconds[part_of(nodeid)] += float(cpu)
    return seconds


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--slice", metavar="NAME", help="of the long tests, run only this slice")
    parser.addoption("--share", choices=SHARES, help="run only this share of the test files")


def pytest_configure(config: pytest.Config) -> None:
    if (name := config.getoption("slice")) is not None:
        checked("--slice", name, list(slices()))
        if not {"long", "all"}.intersection(config.getoption("tier") or []):
            raise pytest.UsageError("--slice needs --tier long or --tier all")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the files of other shares, and those that would be imported only for another slice's tests."""
    if not collection_path.match("test_*.py") or not collection_path.is_relative_to(ROOT):
        return None
    path = collection_path.relative_to(ROOT).as_posix()
    if config.getoption("share") not in (None, share_of(path)):
        return True
    name = config.getoption("slice")
    if name is None or set(parts_of_file(path)).intersection(slices()[name]):
        return None
    other_tiers = {"all", *possible_tiers(collection_path, path)} - {"long"}
    return None if other_tiers.intersection(config.getoption("tier")) else True


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if name := config.getoption("slice"):
        others = {item for item in items if tier_of(item) == "long" and part_of(item.nodeid) not in slices()[name]}
        config.hook.pytest_deselected(items=list(others))
        items[:] = [item for item in items if item not in others]


def output(arguments: list[str]) -> list[str]:
    match arguments:
        case ["slices"]:
            return [f"{name}: {' '.join(parts)}" for name, parts in slices().items()]
        case ["turn", commit]:
            return [f"{name}={shlex.quote(value)}" for name, value in turn(commit, os.environ).items()]
        case ["weigh", file]:
            parts = sorted(measured(Path(file)).items())
            return [f'    "{part}": {round(seconds, -1):.0f},' for part, seconds in parts if seconds >= HEAVY_SECONDS]
    raise pytest.UsageError(__doc__)


if __name__ == "__main__":
    try:
        sys.stdout.writelines(f"{line}\n" for line in output(sys.argv[1:]))
    except pytest.UsageError as error:
        sys.exit(str(error))
