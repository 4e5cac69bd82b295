"""Whole clusters for tests, started as a user starts them: by the ``sextant`` command, in processes of their own.

One without a node, for what the API server alone answers, and one with a node in a network namespace of its own,
where containers run for real. Modules with the same ``xdist_group`` run in a row on one worker and share their cluster,
which is stopped after the last of them.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.client import HTTPSConnection
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._tools.testkit.ports import free_port
from tests.support.peers import find_peer
from tests.support.privileges import why_unprivileged

CHECKOUT = Path(__file__).resolve().parents[2]
IMAGE = "sextant.local/hello:1"
_CLOCK = SystemClock()
KUBECTL = find_peer("kubectl")
_SHORT_LIVED_GO = {"GOGC": "off", "GOMEMLIMIT": "512MiB"}
"""Without garbage collection, a run of kubectl takes a fifth less CPU time."""

needs_kubectl = [
    pytest.mark.kubectl,
    pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed"),
]


def why_no_node() -> str:
    """Why this machine cannot run the cluster with containers, "" if it can."""
    if reason := why_unprivileged():
        return reason
    path = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"
    programs = ("runc", "nft", "ip", "unshare", "nsenter", "curl")
    missing = [name for name in programs if shutil.which(name, path=path) is None]
    missing += [] if Path("/bin/busybox").exists() else ["busybox-static"]
    return f"not installed: {', '.join(missing)}" if missing else ""


needs_node = [
    pytest.mark.root,
    pytest.mark.skipif(bool(why_no_node()), reason=why_no_node()),
]


@dataclass(frozen=True)
class Result:
    """How a program ended."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)

    @property
    def lines(self) -> list[str]:
        return self.out.splitlines()


@dataclass
class Cluster:
    """A running cluster. ``prefix`` is what a command needs before it to be in the cluster's network."""

    root: Path
    prefix: list[str] = field(default_factory=list)

    @property
    def data_dir(self) -> Path:
        return self.root / "data"

    @property
    def kubeconfig(self) -> Path:
        return self.data_dir / "kubeconfig"

    @property
    def environment(self) -> dict[str, str]:
        """No cache of another cluster's discovery, and no kubeconfig of the user's."""
        return {**os.environ, "KUBECONFIG": str(self.kubeconfig), "KUBECACHEDIR": str(self.root / "cache")}

    def start(self, *flags: str) -> None:
        if "COVERAGE_PROCESS_CONFIG" in os.environ:
            self._let_sandboxes_record_coverage()
        started = self.sextant("up", "--detach", *flags, timeout=200)
        assert started.code == 0, f"{started.err}\n{self.logs()}"

    def _let_sandboxes_record_coverage(self) -> None:
        from sextant._cluster.systems import SYSTEMS  # needs Unix, and this module is imported everywhere

        grant = {"write": [str(Path(os.environ["COVERAGE_FILE"]).parent)]}
        self.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not (file := self.data_dir / "confinement.yaml").exists():
            # Alertmanager is no Python program, and earlier releases refuse its name.
            confined = {system.name for system in SYSTEMS if system.confinement} - {"alertmanager"}
            file.write_text(json.dumps(dict.fromkeys(confined, grant)))
        owner = self.root.stat()  # another user, for a rootless cluster
        for path in (self.data_dir, file):
            os.chown(path, owner.st_uid, owner.st_gid)

    def stop(self) -> None:
        stopped = self.sextant("down", timeout=120)
        assert stopped.code == 0, stopped.err

    def logs(self) -> str:
        """The ends of the cluster's logs, for the messages of failures."""
        return "\n".join(
            f"--- {path.name}\n{path.read_text()[-3000:]}" for path in sorted((self.data_dir / "logs").glob("*.log"))
        )

    def request(self, method: str, path: str, body: object = None) -> int:
        """Return the status of an administrator's request from this process, which must be in the cluster's network."""
        pki = self.data_dir / "pki"
        tls = ssl.create_default_context(cafile=pki / "ca.crt")
        tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        address = urlsplit(load_file(self.kubeconfig).client_config().server).netloc
        with contextlib.closing(HTTPSConnection(address, context=tls, timeout=30)) as connection:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            with connection.getresponse() as response:
                response.read()
                return response.status

    def sextant(self, command: str, *arguments: str, timeout: float = 90) -> Result:
        data = ["--data-dir", str(self.data_dir)]
        return self.run([sys.executable, "-m", "sextant", *command.split(), *arguments, *data], timeout=timeout)

    def run(
        self, command: list[str], *, stdin: str | None = None, timeout: float = 90, env: dict[str, str] | None = None
    ) -> Result:
        done = subprocess.run(
            [*self.prefix, *command],
            input=stdin if stdin is not None else "",
            capture_output=True,
            text=True,
            timeout=timeout,
            env=self.environment | (env or {}),
            check=False,
        )
        return Result(done.returncode, done.stdout, done.stderr)

    @contextlib.contextmanager
    def running(self, command: list[str], env: dict[str, str] | None = None) -> Iterator[subprocess.Popen[str]]:
        """A program beside the test, ended with it."""
        pipe = subprocess.PIPE
        process = subprocess.Popen(
            [*self.prefix, *command],
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            text=True,
            env=self.environment | (env or {}),
        )
        try:
            yield process
        finally:
            process.kill()
            process.communicate()

    def pid_of(self, part: str) -> int:
        """The process of ``control-plane`` or ``node`` of this cluster.

        Raises:
            AssertionError: There is none.

        """
        wanted = ["-m", "sextant", "run", part, "--data-dir", str(self.data_dir)]
        for entry in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if entry.read_bytes().decode().rstrip("\0").split("\0")[-len(wanted) :] == wanted:
                    return int(entry.parent.name)
        raise AssertionError(f"no process {part} in {self.data_dir}")


class Kubectl:
    """The real kubectl on one cluster, in a namespace of its own unless the command names another."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.cluster = cluster
        self.namespace = namespace

    def __call__(
        self, command: str, *more: str, stdin: str | None = None, timeout: float = 90, env: dict[str, str] | None = None
    ) -> Result:
        """Run ``command``, split as a shell would, with ``more`` arguments as they are."""
        env = _SHORT_LIVED_GO | (env or {})
        return self.cluster.run(self.arguments(command, *more), stdin=stdin, timeout=timeout, env=env)

    def arguments(self, command: str, *more: str) -> list[str]:
        assert KUBECTL is not None
        words = [*shlex.split(command), *more]
        # a plug-in style sub-command must come first, and what follows "--" is not kubectl's
        return [KUBECTL, words[0], "--namespace", self.namespace, *words[1:]]

    def ok(self, command: str, *more: str, **options: Any) -> str:
        """Run what must succeed; returns its output."""
        result = self(command, *more, **options)
        assert result.code == 0, f"kubectl {command}: {result.code}\n{result.out}{result.err}"
        return result.out

    def delete(self, what: str) -> str:
        """Delete what must exist; returns the output as ``without_namespace`` does."""
        return self.without_namespace(self.ok(f"delete {what}"))

    def without_namespace(self, output: str) -> str:
        """Remove the namespace from messages about deletion: kubectl 1.34 names it, and 1.32 does not."""
        return output.replace(f" from {self.namespace} namespace", "")

    def fails(self, command: str, *more: str, code: int = 1, **options: Any) -> str:
        """Run what must fail with ``code``; returns what it said."""
        result = self(command, *more, **options)
        assert result.code == code, f"kubectl {command}: {result.code}\n{result.out}{result.err}"
        return result.err + result.out

    def timed_out(self, command: str, after_saying: str) -> Result:
        """Run what ends only by the time limit at its ``{}``, which is raised if kubectl was too slow."""
        for limit in ("1s", "4s", "16s"):
            result = self(command.format(limit))
            if after_saying in result.out + result.err:
                return result
        raise AssertionError(f"kubectl {command} never said {after_saying!r}: {result}")

    def get(self, what: str) -> dict[str, Any]:
        document: dict[str, Any] = json.loads(self.ok(f"get {what} -o json"))
        return document

    def ok_json(self, command: str, *more: str, **options: Any) -> Any:
        return json.loads(self.ok(command, *more, **options))

    def path(self, what: str, jsonpath: str) -> str:
        return self.ok(f"get {what}", "-o", f"jsonpath={jsonpath}")

    def apply(self, manifest: str, *flags: str) -> str:
        return self.ok("apply -f -", *flags, stdin=manifest)

    def running(
        self, command: str, *more: str, env: dict[str, str] | None = None
    ) -> contextlib.AbstractContextManager[subprocess.Popen[str]]:
        return self.cluster.running(self.arguments(command, *more), env)


class Lines:
    """What a running program prints, read beside the test."""

    def __init__(self, process: subprocess.Popen[str], stream: IO[str] | None = None) -> None:
        self.seen: list[str] = []
        self._thread = threading.Thread(target=self._read, args=[stream or process.stdout], daemon=True)
        self._thread.start()

    def _read(self, stream: IO[str]) -> None:
        with contextlib.suppress(ValueError):  # closed under us: the program is ended
            for line in stream:
                self.seen.append(line)


def until(condition: Callable[[], Any], seconds: float = 60, what: str = "") -> Any:
    """Return the first truthy answer of ``condition``.

    A costly condition, such as one that starts a program, is asked ever less often: it competes with what it awaits.
    """
    started = _CLOCK.monotonic()
    while True:
        asked = _CLOCK.monotonic()
        answer = condition()
        if answer:
            return answer
        now = _CLOCK.monotonic()
        assert now < started + seconds, f"not so after {seconds:g} s: {what or condition}"
        time.sleep(max(0.1, min(4 * (now - asked), (now - started) / 4, 1)))


def namespace_name(request: pytest.FixtureRequest) -> str:
    """Return a name that says which test it is for, and that no other test shares."""
    name = re.sub(r"[^a-z0-9]+", "-", request.node.name.lower().removeprefix("test_"))
    return f"{name[:40].strip('-')}-{zlib.crc32(request.node.nodeid.encode()):08x}"


# ------------------------------------------------------------------------------------------------------------- fixtures
@pytest.fixture(scope="module")
def api_cluster(group_resources, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """A cluster without a node: pods stay pending."""
    return group_resources.enter(_running_api_cluster, tmp_path_factory)


@pytest.fixture(scope="module")
def node_cluster(group_resources, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """A cluster with a node, in a network namespace of its own; it has the image of the first example."""
    return group_resources.enter(_running_node_cluster, tmp_path_factory)


@contextlib.contextmanager
def _running_api_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("api-cluster"))
    try:
        cluster.start("--only", "control-plane", "--port", str(free_port()))
        yield cluster
    finally:
        cluster.stop()


@contextlib.contextmanager
def _running_node_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("node-cluster")
    with network_namespace() as prefix:
        cluster = Cluster(root, prefix)
        try:
            as_users_do = Cluster(root, [*prefix, "env", "SEXTANT_PRIVATE_COPY=1"])
            as_users_do.start("--only", "node,telemetry,console", "--port", "6443", "--node-name", "node-1")
            archive = root / "hello.tar"
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
            assert cluster.sextant("image load", str(archive)).code == 0
            yield cluster
        finally:
            cluster.stop()


@contextlib.contextmanager
def network_namespace() -> Iterator[list[str]]:
    """A network of its own for as long as it is used: nodes of several test sessions would share a bridge's name."""
    ready = "ip link set lo up && echo up && exec sleep infinity"
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", ready], stdout=subprocess.PIPE, text=True)
    try:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "up\n"
        yield ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
    finally:
        holder.kill()
        holder.communicate()


@contextlib.contextmanager
def own_namespace(cluster: Cluster, name: str) -> Iterator[Kubectl]:
    kubectl = Kubectl(cluster, name)
    kubectl.ok(f"create namespace {name}")
    kubectl.ok("wait --for=create serviceaccount/default --timeout=30s")
    try:
        yield kubectl
    finally:
        kubectl(f"delete namespace {name} --wait=false")


@pytest.fixture
def kubectl(api_cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Kubectl]:
    """The real kubectl on the cluster without a node. Its namespace is made without the cost of three more runs."""
    name = namespace_name(request)
    assert api_cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}}) == 201
    until(lambda: api_cluster.request("GET", f"/api/v1/namespaces/{name}/serviceaccounts/default") == 200)
    yield Kubectl(api_cluster, name)
    api_cluster.request("DELETE", f"/api/v1/namespaces/{name}")


@pytest.fixture
def pods(node_cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Kubectl]:
    """The real kubectl on the cluster that runs containers."""
    with own_namespace(node_cluster, namespace_name(request)) as found:
        yield found
