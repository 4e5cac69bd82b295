"""Backing up a running cluster: 2 GiB of volumes with a PostgreSQL that is being written, and 200,000 small files.

Needs root, zstd, and Debian's postgresql and python3, whose programs are mounted into the pod. The large files are half
log lines and half random bytes, as of photos. ``SEXTANT_BENCH_SCALE`` multiplies the sizes.
"""

import os
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from bench import Peer, Result, Scenario
from bench._machine import SCALE, command_cost, scratch
from sextant._cluster.capture.ledger import QUIET_SECONDS
from sextant._shared.foundation.files.trees import tree_usage
from tests.support import written_databases as databases
from tests.support.clusters import Cluster, network_namespace

TOTAL_MIB = int(2048 * SCALE)
SMALL_FILES = int(200_000 * SCALE)
ROUNDS = 3
_PGBENCH_SCALE = max(1, TOTAL_MIB // 150)
"""Each unit of pgbench's scale is 15 MB."""
_WATCH = """
import sys, time
while True:
    before = time.monotonic()
    time.sleep(0.005)
    if (gap := time.monotonic() - before) > 0.015:
        with open(sys.argv[1], "a") as file:
            print(gap, file=file)
"""


class _Cost(NamedTuple):
    cpu_seconds: float
    peak_megabytes: float


def scenarios() -> list[Scenario]:
    peer = Peer("tar and zstd", lambda: shutil.which("zstd") and subprocess.getoutput("zstd -qV"))
    gzip = Peer("tar and gzip", lambda: subprocess.getoutput("tar --version").partition("\n")[0])
    return [
        Scenario("live", "the pause, CPU time and memory of a backup under writes", live, (peer,)),
        Scenario("small-files", "the pause, CPU time and memory with very many small files", small_files, (gzip,)),
    ]


def _measure(*command: object) -> _Cost:
    printed = subprocess.check_output(command_cost(*map(str, command)))
    return _Cost(*map(float, printed.split()))


def _fill(directory: Path, mebibytes: int) -> None:
    dice = random.Random(1)
    lines = (f"{at} GET /items/{dice.randrange(10**6)} 200 {dice.random():.4f} s\n" for at in range(1_000_000))
    log = "".join(lines).encode()
    for number in range(mebibytes):
        start = (number // 2 % 32) << 20
        data = log[start : start + (1 << 20)] if number % 2 else os.urandom(1 << 20)
        (directory / f"{number:05}").write_bytes(data)


def live() -> Iterator[Result]:
    if not (databases.POSTGRES and databases.PYTHON.exists() and shutil.which("zstd")):
        sys.exit("error: this scenario needs: apt-get install postgresql python3 zstd")
    with scratch() as directory, network_namespace() as prefix:
        cluster = Cluster(directory, prefix)
        try:
            cluster.start("--only", "node")
            commands = [
                databases.postgres_command(_PGBENCH_SCALE, 64),
                [str(databases.PYTHON), "-c", _WATCH, "/postgres/pauses"],
            ]
            databases.deploy(cluster, databases.pod_with_claims("postgres", commands, "postgres", "files"))
            yield from _back_up(cluster)
        finally:
            cluster.stop()


def _back_up(cluster: Cluster) -> Iterator[Result]:
    volumes = cluster.data_dir / "node/volumes"
    database = databases.in_volumes(cluster.data_dir, "db")[0].parent
    (files,) = set(volumes.iterdir()) - {database}
    archive = cluster.root / "backup.tar.gz"
    theirs = cluster.root / "volumes.tar.zst"
    backup = (sys.executable, "-m", "sextant", "backup", archive, "--data-dir", cluster.data_dir)
    small = _measure(*backup)
    small_mib = tree_usage(volumes)[0] >> 20
    _fill(files, TOTAL_MIB - small_mib)
    time.sleep(QUIET_SECONDS)
    pauses = []
    ours = []
    peers = []
    for _ in range(ROUNDS):
        archive.unlink()
        theirs.unlink(missing_ok=True)
        (database / "pauses").unlink(missing_ok=True)
        ours.append(_measure(*backup))
        pauses.append(max(map(float, (database / "pauses").read_text().split())))
        peers.append(_measure("sh", "-c", 'tar -C "$0" --warning=none -c . | zstd -q >"$1"', volumes, theirs))
    how = f"the longest of {ROUNDS} backups of {TOTAL_MIB} MiB, as a process in the database's pod saw it"
    yield Result("backup.pause", max(pauses), "s", how, label="The longest pause of a pod")
    cpu, peer_cpu = (statistics.median(cost.cpu_seconds for cost in costs) for costs in (ours, peers))
    yield Result("backup.cpu", cpu, "CPU s", f"median of {ROUNDS}", peer_cpu, label="Writing the archive")
    yield Result("backup.size", archive.stat().st_size / 1e6, "MB", "the last archive", theirs.stat().st_size / 1e6)
    yield Result("backup.verify", _measure(*backup, "--verify").cpu_seconds, "CPU s", "once", label="Verifying it")
    yield Result("backup.memory", max(cost.peak_megabytes for cost in ours), "MB", "peak RSS", label="Memory")
    yield Result("backup.memory-small", small.peak_megabytes, "MB", f"peak RSS with {small_mib} MiB of volumes")


def _fill_with_small_files(directory: Path) -> None:
    """Write files of 20 bytes to 2 kB, a hundred in each folder."""
    dice = random.Random(1)
    for number in range(SMALL_FILES):
        folder = directory / str(number // 10_000) / str(number // 100)
        folder.mkdir(parents=True, exist_ok=True)
        lines = (f"{dice.random()}\n" for _ in range(dice.randrange(1, 100)))
        (folder / f"file-{number}.txt").write_text("".join(lines))


def small_files() -> Iterator[Result]:
    with scratch() as directory, network_namespace() as prefix:
        cluster = Cluster(directory, prefix)
        archive = directory / "backup.tar.gz"
        try:
            cluster.start("--only", "node")
            watcher = [str(databases.PYTHON), "-c", "open('/files/pauses', 'w')\n" + _WATCH, "/files/pauses"]
            databases.deploy(cluster, databases.pod_with_claims("files", [watcher], "files"))
            (pauses,) = databases.in_volumes(cluster.data_dir, "pauses")
            _fill_with_small_files(pauses.parent)
            os.sync()
            time.sleep(QUIET_SECONDS)
            pauses.write_text("")
            backup = _measure(sys.executable, "-m", "sextant", "backup", archive, "--data-dir", cluster.data_dir)
            pause = max(map(float, pauses.read_text().split()))
        finally:
            cluster.stop()
        restore = _measure(sys.executable, "-m", "sextant", "restore", archive, "--data-dir", directory / "restored")
        packing = _measure("tar", "-C", pauses.parent, "-czf", directory / "theirs.tar.gz", ".")
        unpacking = _measure("tar", "-xzf", directory / "theirs.tar.gz", f"--one-top-level={directory}/unpacked")
    how = f"once, with {SMALL_FILES:,} files in a running pod's volume"
    yield Result("backup.small-cpu", backup.cpu_seconds, "CPU s", how, packing.cpu_seconds, label="Backing up")
    yield Result("backup.small-restore", restore.cpu_seconds, "CPU s", how, unpacking.cpu_seconds, label="Restoring")
    yield Result("backup.small-pause", pause, "s", how, label="The pod's pause")
    yield Result("backup.small-memory", restore.peak_megabytes, "MB", "peak RSS", label="Memory of the restore")
