"""A running runtime for tests: its own data directory, bridge and cgroup parent, everything removed afterwards."""

import base64
import itertools
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.net.bridge import BridgeConfig
from sextant._systems.containers.runtime.server import RuntimeServer
from tests.support.privileges import why_unprivileged

IMAGE = "test.local/busybox:1"
_numbers = itertools.count(1)


def why_not() -> str:
    """Why this machine cannot run these tests, "" if it can."""
    if reason := why_unprivileged():
        return reason
    if not shutil.which("runc", path=f"{os.environ.get('PATH', '')}:/usr/sbin"):
        return "runc is not installed"
    return "" if Path("/bin/busybox").exists() else "busybox-static is not installed"


needs_containers = [
    pytest.mark.root,
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
]


class CRICallError(Exception):
    def __init__(self, status: int, document: dict[str, Any]) -> None:
        super().__init__(f"{document.get('code')}: {document.get('message')}")
        self.status = status
        self.code = document.get("code")


class Cri:
    """A CRI client with shorthands."""

    def __init__(self, socket: Path, group: str = "") -> None:
        self.http = HttpClient(f"unix://{socket}")
        self.group = group

    async def call(self, method: str, service: str = "Runtime", **message: Any) -> dict[str, Any]:
        reply = await self.http.request("POST", f"/runtime.v1.{service}Service/{method}", body=orjson.dumps(message))
        document = orjson.loads(reply.body)
        if reply.status != 200:
            raise CRICallError(reply.status, document)
        return document

    def sandbox_config(self, name: str, **fields: Any) -> dict[str, Any]:
        linux = {"cgroupParent": f"{self.group}/{name}", "securityContext": {"namespaceOptions": {"pid": "CONTAINER"}}}
        metadata = {"name": name, "namespace": "default", "uid": f"uid-{name}"}
        return {"metadata": metadata, "hostname": name, "linux": linux, **fields}

    async def sandbox(self, name: str, **fields: Any) -> str:
        config = self.sandbox_config(name, **fields)
        return (await self.call("RunPodSandbox", config=config))["podSandboxId"]

    async def create(self, sandbox: str, name: str, command: list[str], **fields: Any) -> str:
        linux = fields.pop("linux", {})
        linux.setdefault("securityContext", {}).setdefault("namespaceOptions", {"pid": "CONTAINER"})
        config = {"metadata": {"name": name}, "image": {"image": IMAGE}, "command": command, "linux": linux, **fields}
        return (await self.call("CreateContainer", podSandboxId=sandbox, config=config))["containerId"]

    async def run(self, sandbox: str, name: str, command: list[str], **fields: Any) -> str:
        container = await self.create(sandbox, name, command, **fields)
        await self.call("StartContainer", containerId=container)
        return container

    async def status(self, container: str) -> dict[str, Any]:
        return (await self.call("ContainerStatus", containerId=container))["status"]

    async def finished(self, container: str, seconds: float = 40) -> dict[str, Any]:
        deadline = SystemClock().monotonic() + seconds
        while (status := await self.status(container))["state"] != "CONTAINER_EXITED":
            assert SystemClock().monotonic() < deadline, status
            await SystemClock().sleep(0.02)
        return status

    async def exec(self, container: str, *command: str, timeout: int = 10) -> tuple[str, str, int]:
        reply = await self.call("ExecSync", containerId=container, cmd=list(command), timeout=timeout)
        out, err = (base64.b64decode(reply[name]).decode() for name in ("stdout", "stderr"))
        return out, err, reply["exitCode"]

    async def until(self, container: str, condition: str) -> None:
        """Wait until a shell's command succeeds in the container."""
        _, err, code = await self.exec(container, "sh", "-c", f"until {condition}; do sleep 0.02; done", timeout=40)
        assert code == 0, err

    async def listening(self, container: str, port: int) -> None:
        await self.until(container, f"cat /proc/net/tcp* | busybox grep -q ':{port:04X} 0*:0000 0A'")

    async def running(self, container: str, program: str, pid: str = "[0-9]*") -> None:
        """Wait for a process whose command line begins with the words ``program``."""
        lines = f"for one in /proc/{pid}/cmdline; do busybox xargs -0 <$one; done"
        await self.until(container, f"{lines} | busybox grep -q '^{program}'")


def busybox_archive(path: Path) -> Path:
    files = {name: FileEntry(mode=0o755, is_directory=True) for name in ("bin", "etc", "data")}
    files["tmp"] = FileEntry(mode=0o1777, is_directory=True)
    files["bin/busybox"] = FileEntry(Path("/bin/busybox").read_bytes(), 0o755)
    for name in (
        "sh",
        "cat",
        "ls",
        "sleep",
        "echo",
        "id",
        "nc",
        "wget",
        "hostname",
        "stat",
        "kill",
        "true",
        "readlink",
        "dd",
        "tail",
    ):
        files[f"bin/{name}"] = FileEntry(link="busybox")
    files["etc/passwd"] = FileEntry(b"root:x:0:0::/:/bin/sh\nweb:x:1001:1002::/:/bin/sh\n")
    files["etc/group"] = FileEntry(b"root:x:0:\nweb:x:1002:\nextra:x:1003:web\n")
    upper = {"data/.wh.gone": FileEntry(), "data/kept": FileEntry(b"upper\n")}
    lower = {"data/gone": FileEntry(b"x"), "data/kept": FileEntry(b"lower\n")}
    config = {"Cmd": ["sleep", "1000"], "Env": ["PATH=/bin", "FROM=image"], "WorkingDir": "/tmp"}
    write_archive(path, [write_layer(files), write_layer(lower), write_layer(upper)], name=IMAGE, config=config)
    return path


def config_for(directory: Path) -> RuntimeConfig:
    number = next(_numbers)
    # no two test processes side by side share a network
    network = f"10.{os.getpid() % 200 + 20}.{number % 256}.0/24"
    bridge = BridgeConfig(f"sxt{os.getpid() % 100000}n{number}", network)
    return RuntimeConfig(directory, network=bridge, prefers_crun=True)


@asynccontextmanager
async def runtime(directory: Path, config: RuntimeConfig | None = None) -> AsyncIterator[Cri]:
    """Serve the runtime with the test image in it."""
    config = config or config_for(directory)
    group = f"/sextant-test-{config.network.name}"
    server = RuntimeServer(config, SystemClock())
    async with running({"runtime": server}):
        cri = Cri(config.socket_path, group)
        try:
            await cri.call("ImportImage", "Image", path=str(busybox_archive(directory / "busybox.tar")))
            yield cri
        finally:
            await cri.call("StopAll")
            await cri.http.close()
            CgroupTree().remove(group)
