"""The bytes that a default cluster writes to its disk, without and with a pod that prints one line a second.

The data directory is an ext4 on a loop device of its own, so the device's counter includes the journal and nothing
else's writes. The pod runs in both periods, and prints only in the second. Needs root.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from bench import CHECKOUT, Result
from bench._machine import CLOCK, scratch

SECONDS = int(os.environ.get("SEXTANT_WEAR_SECONDS", "120"))
_WRITEBACK_SECONDS = 30
"""Linux's default age at which dirty pages are written. It is enforced, since machines differ."""
_SECTOR = 512
_BUILD = CHECKOUT / "examples/01-hello/build"
_SCRIPT = "echo begun; while sleep 1; do test -e /switch/on && echo served request $((i += 1)) in 3 ms; done"


def _run(*words: str | Path) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout


def _daily_gibibytes(disk: Path, seconds: int) -> float:
    device = disk.stat().st_dev

    def written() -> int:
        _run("sync", "--file-system", disk)
        return _SECTOR * int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])

    counts = [written()]
    began = CLOCK.monotonic()
    for _ in range(max(seconds // _WRITEBACK_SECONDS, 1)):
        asyncio.run(CLOCK.sleep(_WRITEBACK_SECONDS))
        counts.append(written())
    return (counts[-1] - counts[0]) / (CLOCK.monotonic() - began) * 86400 / (1 << 30)


def _pod(switch: Path) -> str:
    mount = {"name": "switch", "mountPath": "/switch"}
    container = {
        "name": "app",
        "image": "sextant.local/hello:1",
        "command": ["sh", "-c", _SCRIPT],
        "volumeMounts": [mount],
    }
    volume = {"name": "switch", "hostPath": {"path": str(switch)}}
    spec = {"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 1}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "printer"}, "spec": spec})


def wear() -> Iterator[Result]:
    with scratch() as directory, contextlib.ExitStack() as stack:
        disk = directory / "disk"
        disk.mkdir()
        _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", directory / "image", "3G")
        _run("mount", "-o", "loop", directory / "image", disk)
        stack.callback(_run, "umount", "--lazy", disk)
        variables = (f"SEXTANT_DATA_DIR={disk}/data", f"KUBECONFIG={disk}/data/kubeconfig")
        sextant = ("env", *variables, sys.executable, "-m", "sextant")
        stack.callback(_run, *sextant, "down")
        _run(*sextant, "up", "--detach")
        _run(sys.executable, _BUILD, directory / "hello.tar")
        _run(*sextant, "image", "load", directory / "hello.tar")
        (directory / "switch").mkdir()
        (directory / "pod.json").write_text(_pod(directory / "switch"))
        _run(*sextant, "apply", "-f", directory / "pod.json")
        _daily_gibibytes(disk, 120)  # what the start leaves to do
        quiet = _daily_gibibytes(disk, SECONDS)
        (directory / "switch/on").touch()
        printing = _daily_gibibytes(disk, SECONDS)
        lines = _run(*sextant, "logs", "printer").count("served")
        assert lines > SECONDS * 0.8, f"the pod printed only {lines} lines"
    label = "Disk writes that a pod adds by printing a line a second"
    yield Result("pod_logs.wear.quiet", quiet, "GiB a day", f"the cluster with a silent pod, over {SECONDS} s")
    yield Result("pod_logs.wear", printing - quiet, "GiB a day", f"on ext4, over {SECONDS} s", label=label)
