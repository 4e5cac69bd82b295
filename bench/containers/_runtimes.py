"""A container runtime, ours or containerd, isolated: namespaces, a file system in memory, a registry mirror."""

import contextlib
import gzip
import http.server
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from bench._machine import scratch
from sextant._shared.foundation.linux.netns import run_inside
from sextant._shared.images.oci.layout import FileEntry, write_layer
from sextant._shared.images.oci.manifest import OCI_CONFIG, OCI_LAYER, OCI_MANIFEST, digest_of
from sextant._shared.images.oci.platform import host_platform

OURS = [sys.executable, "-m", "sextant", "run", "containerd"]
PEER = os.environ.get("SEXTANT_CONTAINERD") or shutil.which("containerd")
_CONFIG = """
version = 2
root = "/run/data"
disabled_plugins = ["io.containerd.network.v1.cni", "io.containerd.internal.v1.opt"]
grpc.address = "{0}/cri.sock"
[plugins."io.containerd.grpc.v1.cri"]
restrict_oom_score_adj = true
sandbox_image = "registry.k8s.io/sandbox:1"
registry.config_path = "{0}/hosts"
cni = {{ conf_dir = "{0}", bin_dir = "{1}" }}
"""
_ADDRESSES = {"type": "host-local", "subnet": "10.88.0.0/16", "dataDir": "/run/cni", "routes": [{"dst": "0.0.0.0/0"}]}
_PLUGINS = [
    {"type": "bridge", "isGateway": True, "ipam": _ADDRESSES},
    {"type": "portmap", "capabilities": {"portMappings": True}},
]
_BOOT = (
    "mount -t tmpfs -o size=2g run /run && mount -t tmpfs lib /var/lib && mount --make-rshared / && ip link set lo "
    'up && "$@"; exit'
)
APART = ["unshare", "--net", "--ipc", "--uts", "--pid", "--mount-proc", "--kill-child", "bash", "-c", _BOOT, "init"]


class Images(dict[str, bytes]):
    """What the mirror serves, by the ends of its paths. Every image has this machine's static busybox."""

    def __init__(self) -> None:
        files = {name: FileEntry(mode=0o755, is_directory=True) for name in ("bin", "etc", "var", "var/run")}
        files |= {
            f"bin/{name}": FileEntry(link="busybox")
            for name in subprocess.check_output(["/bin/busybox", "--list"], text=True).split()
        }
        files["bin/busybox"] = FileEntry(Path("/bin/busybox").read_bytes(), 0o755)
        files["tmp"] = FileEntry(mode=0o1777, is_directory=True)
        files["etc/passwd"] = FileEntry(b"root:x:0:0::/:/bin/sh\nwww-data:x:33:33::/:\nnobody:x:65534:65534::/:\n")
        files["etc/group"] = FileEntry(b"root:x:0:\nwww-data:x:33:\nnogroup:x:65534:\n")
        self._base = self._layer(files)
        self.add("sandbox:1", Cmd=["tail", "-f", "-s", "3600", "/dev/null"])  # critest looks for stray sleeps

    def add(self, name: str, *layers: dict[str, FileEntry], **process: Any) -> None:
        stack = [self._base, *map(self._layer, layers)]
        config = {
            "os": "linux",
            "architecture": host_platform().architecture,
            "config": {"Cmd": ["sh"], "Env": ["PATH=/bin"], "Labels": {"name": name}, **process},
            "rootfs": {"type": "layers", "diff_ids": [diff for diff, _ in stack]},
        }
        parts = {"config": self._blob(OCI_CONFIG, orjson.dumps(config)), "layers": [blob for _, blob in stack]}
        manifest = orjson.dumps({"schemaVersion": 2, "mediaType": OCI_MANIFEST, **parts})
        self[name] = self[digest_of(manifest)] = manifest

    def _layer(self, files: dict[str, FileEntry]) -> tuple[str, dict[str, Any]]:
        tar = write_layer(files)
        return digest_of(tar), self._blob(f"{OCI_LAYER}+gzip", gzip.compress(tar, 1))

    def _blob(self, kind: str, data: bytes) -> dict[str, Any]:
        self[digest_of(data)] = data
        return {"mediaType": kind, "digest": digest_of(data), "size": len(data)}


@dataclass(frozen=True)
class Machine:
    """``init`` is its first process, as seen from outside."""

    socket: Path
    init: int

    @property
    def enter(self) -> list[str]:
        return ["nsenter", "--all", f"--target={self.init}"]

    def cpu_seconds(self) -> float:
        """Of all its processes, those that have ended included."""
        ticks = sum(int(word) for text in self._read("stat") for word in text.rpartition(")")[2].split()[11:15])
        return ticks / os.sysconf("SC_CLK_TCK")

    def megabytes(self) -> float:
        """The proportional set size of all its processes."""
        return sum(int(text.partition("\nPss:")[2].split()[0]) for text in self._read("smaps_rollup") if text) / 1024

    def _read(self, name: str) -> Iterator[str]:
        for process in Path(f"/proc/{self.init}/root/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                yield (process / name).read_text()


def _mirror(images: Images) -> http.server.HTTPServer:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            *_, repository, _, target = self.path.partition("?")[0].split("/")
            data = images.get(target) or images.get(f"{repository}:{target}", b"")
            self.send_response_only(200 if data else 404)
            self.send_header("content-type", OCI_MANIFEST)
            self.send_header("content-length", str(len(data)))
            self.send_header("docker-content-digest", target if target in images else digest_of(data))
            self.end_headers()
            self.wfile.write(data if self.command == "GET" else b"")

        def do_HEAD(self) -> None:
            self.do_GET()

    return http.server.ThreadingHTTPServer(("127.0.0.1", 5000), Handler)


@contextlib.contextmanager
def machine(command: list[str], images: Images) -> Iterator[Machine]:
    """Both runtimes read the same file; containerd connects pods by CNI plug-ins, and ours by its own bridge."""
    with scratch() as root, (root / "log").open("w") as log:
        (root / "config.toml").write_text(
            _CONFIG.format(root, "/usr/lib/cni" if Path("/usr/lib/cni").exists() else "/opt/cni/bin")
        )
        (root / "pods.conflist").write_bytes(orjson.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": _PLUGINS}))
        (root / "hosts/_default").mkdir(parents=True)
        (root / "hosts/_default/hosts.toml").write_text(
            'server = "http://127.0.0.1:5000"\n[host."http://127.0.0.1:5000"]\n'
        )
        process = subprocess.Popen([*APART, *command, "--config", root / "config.toml"], stdout=log, stderr=log)
        try:
            while not (root / "cri.sock").exists():
                if process.poll() is not None:
                    sys.exit(f"error: {command[-1]} did not start: {(root / 'log').read_text()[-2000:]}")
                time.sleep(0.1)
            init = int(subprocess.check_output(["pgrep", "-P", str(process.pid)]))
            with run_inside(Path(f"/proc/{init}/ns/net"), lambda: _mirror(images)) as mirror:
                threading.Thread(target=mirror.serve_forever, daemon=True).start()
                try:
                    time.sleep(2)  # containerd listens before its CRI is ready
                    yield Machine(root / "cri.sock", init)
                finally:
                    mirror.shutdown()  # on a closed socket its thread would spin, and no later scenario be recorded
        finally:
            process.kill()
            process.wait()
