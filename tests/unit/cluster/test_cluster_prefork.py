"""Pre-forked systems pass for new processes, and sandboxed ones inherit nothing of the supervisor."""

import json
import subprocess
import sys
from importlib.util import find_spec

import pytest

from sextant._cluster.supervision import forking, prefork

SUPERVISOR = """
import asyncio, json, mmap, os
from pathlib import Path
from sextant._cluster.supervision import forking, prefork

async def look(name):
    os.mkfifo(name)
    process = await spares[name].start(["apply", "-f", name, "-s", "http://127.0.0.1:1"], {"ONLY": name})
    proc = Path("/proc", str(process.pid))
    with open(name, "w") as manifest:  # returns once the command reads it
        seen = {
            "cmdline": (proc / "cmdline").read_text().split("\\0")[1:7],
            "environ": (proc / "environ").read_text(),
            "has_descriptor": any(fd.resolve().name == "secret" for fd in (proc / "fd").iterdir()),
            "has_memory": "/secret" in (proc / "maps").read_text(),
        }
        manifest.write("[")
    (code,) = set(await asyncio.gather(process.wait(), process.wait()))
    return seen | {"code": code}

async def main():
    os.kill(pid := spares["killed"]._process.pid, 9)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    print(json.dumps([await look("plain"), await look("console"), await spares["killed"].start([], {})]))

Path("secret").write_text("key")
secret = mmap.mmap(os.open("secret", os.O_RDWR), 0)
assert forking.can_fork()
prefork.COMMON_MODULES = prefork.PRIVILEGED_MODULES = ()
prefork.OWN_MODULES |= {"plain": (), "killed": ()}
spares = prefork.prefork({"plain": Path("plain.log"), "killed": Path("killed.log")}, {"console": Path("console.log")})
asyncio.run(main())
"""


@pytest.mark.slow
def test_a_spare_is_a_child_with_its_own_command_line_environment_and_log(tmp_path):
    output = subprocess.check_output([sys.executable, "-c", SUPERVISOR, "up"], cwd=tmp_path, timeout=100)
    privileged, sandboxed, killed = json.loads(output)
    assert killed is None
    for name, seen in (("plain", privileged), ("console", sandboxed)):
        assert seen == {
            "cmdline": ["-P", "-m", "sextant", "apply", "-f", name],
            "environ": f"ONLY={name}\0",
            "has_descriptor": False,
            "has_memory": seen is privileged,
            "code": 1,
        }
        assert (tmp_path / f"{name}.log").read_text().startswith("error: ")


def test_a_program_that_imports_sextant_is_not_forked():
    assert not forking.can_fork()


def test_the_preloaded_modules_exist():
    shared = (prefork.COMMON_MODULES, prefork.PRIVILEGED_MODULES, prefork.SANDBOXED_MODULES)
    names = [name for group in (*shared, *prefork.OWN_MODULES.values()) for name in group]
    assert [name for name in names if not find_spec(f"sextant.{name}")] == []
