"""``sextant test --containers``, as root and as an ordinary user, on a machine of namespaces."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.test_e2e_rootless import BECOME, USER, machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support.clusters import CHECKOUT, IMAGE, KUBECTL, needs_kubectl, needs_node, until
from tests.support.effort import long_test

pytestmark = [
    *needs_kubectl,
    *needs_node,
    long_test,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless()),
]

APPLICATION = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], storageClassName: standard, resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  securityContext: {{runAsUser: 1234, fsGroup: 1234}}
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
  containers:
    - name: web
      image: {IMAGE}
      command: [sh, -c, "mkdir -m 700 /data/w; echo served >/data/w/page; echo started; httpd -f -p 80 -h /data/w"]
      volumeMounts: [{{name: data, mountPath: /data}}]
      readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80}}]}}
"""
WAIT = "kubectl wait --for=condition=Ready pod/web --timeout=200s >/dev/null\n"
USE = """
retry() { for attempt in $(seq 30); do "$@" && return; sleep 1; done; false; }
retry kubectl exec web -- timeout 5 wget -qO- web/page
kubectl get --raw /api/v1/namespaces/default/services/web:80/proxy/page
kubectl logs web
kubectl port-forward web $PORT:80 >/dev/null &
retry curl -sS -m 10 127.0.0.1:$PORT/page
"""


class Account:
    """Runs the command as one user, in a folder that has the application and its image."""

    def __init__(self, folder: Path, prefix: list[str]) -> None:
        self.folder = folder
        self.prefix = prefix
        self.temporary = folder / "tmp"
        self._names: set[str] = set()
        self._network = self._links_and_mounts()

    @contextlib.contextmanager
    def running(self, flags: str, script: str) -> Iterator[subprocess.Popen[str]]:
        variables = [f"TMPDIR={self.temporary}", f"XDG_CACHE_HOME={self.folder}"]
        variables.append(f"PATH={Path(KUBECTL).parent}:{os.environ['PATH']}")
        command = [sys.executable, "-m", "sextant", "test", "--containers", *flags.split(), "--", "sh", "-ec", script]
        with subprocess.Popen(
            [*self.prefix, "env", "-C", self.folder, *variables, *command],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def wait_for(self, pattern: str, process: subprocess.Popen[str]) -> None:
        until(lambda: any(self.folder.glob(pattern)) or process.poll() is not None, 300, pattern)
        assert process.returncode is None, process.communicate()
        self._names |= {path.name for path in self.temporary.iterdir()}

    def leftovers(self) -> list[object]:
        found: list[object] = [*self.temporary.iterdir(), *self._links_and_mounts() - self._network]
        for name in self._names:
            found += [*Path("/sys/fs/cgroup").glob(name), *Path("/sys/fs/cgroup").glob(f"*/{name}")]
        for command_line in Path("/proc").glob("[0-9]*/cmdline"):  # with init, all of its namespace has ended
            with contextlib.suppress(OSError):
                found += [command_line] if bytes(self.temporary) in command_line.read_bytes() else []
        return found

    def _links_and_mounts(self) -> set[str]:
        listing = [*self.prefix, "sh", "-c", "cut -d: -f1 /proc/net/dev; cat /proc/mounts"]
        return set(subprocess.check_output(listing, text=True).splitlines())


@pytest.fixture(params=["root", USER])
def account(request, machine) -> Account:  # noqa: F811
    home, prefix = machine
    folder = Path(tempfile.mkdtemp(dir=home))
    (folder / "tmp").mkdir()
    (folder / "app.yaml").write_text(APPLICATION)
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", folder / "hello.tar"], check=True)
    for path in (folder, *folder.iterdir()):
        shutil.chown(path, request.param, request.param)
    return Account(folder, prefix if request.param == USER else prefix[: prefix.index(BECOME[0])])


def test_two_clusters_run_at_once_and_share_blobs_but_no_tag(account):
    early = f"PORT=8001\n{WAIT}{USE}touch first; until [ -e end ]; do sleep 0.2; done; exit 3"
    late = f"""PORT=8002
        until [ -e first ]; do sleep 0.2; done
        sextant image ls | grep -c hello || true
        sextant image load - <hello.tar
        kubectl apply -f app.yaml >/dev/null
        {WAIT}{USE}
        kubectl get nodes -o name | xargs
        kubectl get pods -n kube-system | grep -c Running
        kubectl version | grep -o 'Server Version: v1...'
        touch second; until [ -e end ]; do sleep 0.2; done"""
    used = ["served", "served", "started", "served"]
    with (
        account.running("--image hello.tar -f app.yaml --report report", early) as first,
        account.running("--nodes 2 --system-pods --kubernetes-version 1.34", late) as second,
    ):
        account.wait_for("first", first)
        account.wait_for("second", second)
        assert max(blob.stat().st_nlink for blob in account.folder.glob("sextant/test-images-v1/*")) == 3
        (account.folder / "end").touch()
        out, err = first.communicate()
        assert (first.returncode, out.splitlines()) == (3, used), err
        assert "sh exited with code 3" in err
        assert "Traceback" not in err
        out, err = second.communicate()
        assert second.returncode == 0, err
        assert out.splitlines() == [
            "0",
            f"loaded {IMAGE}",
            *used,
            "node/node node/node-2",
            "8",
            "Server Version: v1.34",
        ]
    for name, text in {"containers.log": "started", "audit.log": "/pods/web/exec", "cluster.log": "ready"}.items():
        assert text in (account.folder / "report" / name).read_text()
    assert account.leftovers() == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["interrupt", "kill"])
@pytest.mark.parametrize("moment", ["tmp/*/cluster/run/parts.json", "ready"], ids=["starting", "running"])
def test_a_signal_leaves_nothing(account, number, moment):
    with account.running("--image hello.tar -f app.yaml", f"{WAIT}touch ready; exec sleep 600") as process:
        account.wait_for(moment, process)
        assert account.leftovers()
        os.killpg(process.pid, number)
        err = process.communicate()[1]
    if number == signal.SIGKILL:
        until(lambda: not account.leftovers())
    else:
        assert (process.returncode, account.leftovers()) == (130, [])
    assert "Traceback" not in err


def test_a_host_path_reaches_only_the_named_files_of_the_machine(account):
    for name in ("mine", "named"):
        (account.folder / name).mkdir(mode=0o777)
        (account.folder / name).chmod(0o777)
        (account.folder / name / "file").write_text(name)
    (account.folder / "wipe.yaml").write_text(f"""
apiVersion: v1
kind: Pod
metadata: {{name: wipe}}
spec:
  restartPolicy: Never
  volumes:
    - {{name: mine, hostPath: {{path: {account.folder}/mine}}}}
    - {{name: named, hostPath: {{path: {account.folder}/named}}}}
    - {{name: logs, hostPath: {{path: /var/log}}}}
  containers:
    - name: wipe
      image: {IMAGE}
      command: [sh, -ec, "rm -f /mine/* /named/*; touch /mine/new /named/new; ls /logs/pods | grep -c wipe"]
      volumeMounts:
        - {{name: mine, mountPath: /mine}}
        - {{name: named, mountPath: /named}}
        - {{name: logs, mountPath: /logs, readOnly: true}}
""")
    script = "kubectl wait --for=jsonpath={.status.phase}=Succeeded pod/wipe --timeout=90s >&2; kubectl logs wipe"
    with account.running("--image hello.tar -f wipe.yaml --host-path named", script) as process:
        out, err = process.communicate(timeout=300)
    assert (process.returncode, out) == (0, "1\n"), err
    assert [[path.name for path in (account.folder / name).iterdir()] for name in ("mine", "named")] == [
        ["file"],
        ["new"],
    ]
    assert account.leftovers() == []
