"""A simulated cluster runs without Linux's own calls and files, dials nothing, and starts no process."""

import subprocess
import sys

import pytest

PROGRAM = """
import errno, os, sys

for name in dir(os):
    if name.startswith(("sched_", "eventfd", "EFD_", "RWF_", "posix_f", "pidfd", "memfd")) or name.endswith("xattr"):
        delattr(os, name)
del os.fdatasync, os.O_DIRECT, os.O_PATH, os.O_TMPFILE, os.pipe2
os.process_cpu_count = os.cpu_count  # as on a system without sched_getaffinity

def audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
        raise FileNotFoundError(errno.ENOENT, arguments[0])
    if event in ("socket.connect", "subprocess.Popen"):
        print(event, arguments)
        raise PermissionError(event)

sys.addaudithook(audit)
stat = os.stat
os.stat = lambda path, **options: audit("open", [path]) or stat(path, **options)
from sextant.testing.background import BackgroundCluster

with BackgroundCluster(nodes=2) as cluster:
    pod = {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a", "args": ["a" * 600_000]}]}
    spec = {"template": {"spec": pod}}
    cluster.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a"}, "spec": spec})
    cluster.advance(3600)
    print(cluster.call("GET", "/apis/batch/v1/namespaces/default/jobs/a")["status"]["succeeded"])
"""


@pytest.mark.long
def test_a_job_completes_without_linux_and_below_a_path_too_long_for_sockets(tmp_path, monkeypatch):
    (deep := tmp_path / ("d" * 120)).mkdir()
    monkeypatch.setenv("TMPDIR", str(deep))
    result = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, "1\n"), result.stderr
    assert not list(deep.iterdir())
