"""A cluster starts and stops cleanly on a Python that lacks newer system calls, as conda-forge's and uv's do."""

import os
import re
import signal
import subprocess
import sys

import pytest

from sextant._shared.foundation.syscalls import pidfd_open, pidfd_send_signal
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import Cluster
from tests.support.etcd_servers import Server

pytestmark = pytest.mark.ci

OLD_C_LIBRARY = """
import os, signal

for module in (os, signal):
    for name in dir(module):
        if name.startswith(("RWF_", "MFD_", "pidfd_", "P_PIDFD", "memfd_create", "copy_file_range")):
            delattr(module, name)

def pwritev(descriptor, buffers, offset, flags=0, _pwritev=os.pwritev):
    if flags:
        raise NotImplementedError("pwritev2: flags unavailable on this platform")
    return _pwritev(descriptor, buffers, offset)

os.pwritev = pwritev
"""
"""What CPython 3.14 from conda-forge lacks."""


def test_a_control_plane_keeps_a_large_object_and_stops_without_an_error(tmp_path, monkeypatch):
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(OLD_C_LIBRARY)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(tmp_path / "site"), *sys.path]))
    cluster = Cluster(tmp_path)
    cluster.start("--only", "control-plane", "--port", str(free_port()))
    try:
        manifest = f"{{apiVersion: v1, kind: ConfigMap, metadata: {{name: large}}, data: {{a: {'x' * 900_000}}}}}"
        applied = cluster.run([sys.executable, "-m", "sextant", "apply", "--server-side", "-f", "-"], stdin=manifest)
        assert applied.code == 0, applied.err
    finally:
        cluster.stop()
    logs = "".join(path.read_text() for path in (cluster.data_dir / "logs").glob("*.log"))
    assert logs
    assert re.findall(r"(?im)^.*(?:error|traceback).*$", logs) == []


def test_the_store_exits_with_zero_when_it_is_terminated(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    sextant = [sys.executable, "-m", "sextant", "run"]
    flags = [f"--data-dir={tmp_path / 'data'}", f"--listen-client-urls=http://{address}"]
    server = Server([*sextant, "etcd", *flags], address, tmp_path / "log").start()
    try:
        server.wait_until_healthy(60)
        subprocess.run([*sextant, "etcdctl", f"--endpoints={address}", "put", "a", "b"], check=True)
        server.signal(signal.SIGTERM)
        assert server.process.wait(60) == 0, server.log.read_text()
    finally:
        server.kill()


def test_a_pidfd_signals_its_process():
    with subprocess.Popen(["sleep", "600"]) as process, os.fdopen(pidfd_open(process.pid)) as pidfd:
        pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
        assert process.wait() == -signal.SIGTERM
