"""Repeated runs of ``sextant test --docker`` do not use up Docker Hub's allowance. ``SEXTANT_EFFORT=10`` makes 50."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.clusters import needs_node
from tests.support.counting_hub import TAGS
from tests.support.docker.engines import DOCKER, OUTSIDE, host, installed, serving
from tests.support.effort import scaled

RUNS = scaled(5)
PORT = "5001"
PULL = "".join(f"docker pull -q app:{tag}\n" for tag in TAGS)

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(120 * (RUNS + 1))]


def test_later_runs_cost_no_counted_request_and_work_offline():
    with tempfile.TemporaryDirectory() as name, host(root := Path(name)) as machine:
        hosts = root / "etc/containerd/certs.d/docker.io/hosts.toml"
        hosts.parent.mkdir(parents=True)
        hosts.write_text(f'server = "http://{OUTSIDE}:{PORT}"\n')
        prefix = machine.cluster.prefix  # it enters the host's own mount namespace
        subprocess.run([*prefix, "mount", "-t", "overlay", f"-oro,lowerdir={root}/etc:/etc", "etc", "/etc"], check=True)
        path = f"PATH={Path(installed(DOCKER)).parent}:{os.environ['PATH']}"
        command = ["env", path, sys.executable, "-m", "sextant", "test", "--docker", "--", "sh", "-ec", PULL]

        def counted_after_a_run():
            result = machine.cluster.run(command, env=machine.variables | {"XDG_CACHE_HOME": name}, timeout=240)
            assert result.code == 0, result.err
            return (root / "hub.log").read_text().count("counted ")

        hub = [*prefix, sys.executable, "-m", "tests.support.counting_hub", OUTSIDE, PORT]
        with serving(hub, root / "hub.log", "listening"):
            counts = [counted_after_a_run() for _ in range(RUNS)]
        assert counts == [2 * len(TAGS)] * RUNS
        counted_after_a_run()
