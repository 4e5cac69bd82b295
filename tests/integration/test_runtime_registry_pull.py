"""Pulling from a real registry, and reaching pods from this machine."""

import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.testkit.ports import free_port
from tests.support.peers import needs_peer
from tests.support.runtimes import Cri, CRICallError, busybox_archive, needs_containers, runtime

pytestmark = [pytest.mark.ci, *needs_containers]
needs_registry = pytest.mark.skipif(
    not (shutil.which("docker-registry") and shutil.which("skopeo")), reason="needs docker-registry and skopeo"
)


@pytest.fixture
async def cri(tmp_path: Path) -> AsyncIterator[Cri]:
    async with runtime(tmp_path / "runtime") as client:
        yield client


@pytest.fixture
def registry(tmp_path: Path) -> Iterator[str]:
    """An empty registry on loopback; yields its host:port."""
    port = free_port()
    config = {
        "version": 0.1,
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
        "http": {"addr": f"127.0.0.1:{port}"},
    }
    (tmp_path / "registry.yml").write_bytes(orjson.dumps(config))
    argv = ["docker-registry", "serve", str(tmp_path / "registry.yml")]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        yield f"127.0.0.1:{port}"
        process.terminate()


async def serving(host: str) -> None:
    client = HttpClient(f"http://{host}")
    for _ in range(800):
        try:
            await client.request("GET", "/v2/")
            break
        except TransportError:
            await SystemClock().sleep(0.05)
    await client.close()


def push(source: Path, target: str, *options: str) -> None:
    argv = ["skopeo", "copy", "--quiet", "--dest-tls-verify=false", *options]
    done = subprocess.run(
        [*argv, f"oci-archive:{source}", f"docker://{target}"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


@needs_registry
@pytest.mark.parametrize("form", ["oci", "v2s2"])
@pytest.mark.long(but_every=2)
async def test_an_image_that_another_tool_pushed_runs(cri: Cri, registry: str, tmp_path: Path, form: str) -> None:
    await serving(registry)
    push(busybox_archive(tmp_path / "image.tar"), f"{registry}/team/busybox:v1", f"--format={form}")
    name = f"{registry}/team/busybox:v1"
    pulled = await cri.call("PullImage", "Image", image={"image": name})
    image = (await cri.call("ImageStatus", "Image", image={"image": name}))["image"]
    assert image["id"] == pulled["imageRef"]
    again = await cri.call("PullImage", "Image", image={"image": image["repoDigests"][-1]})
    assert again == pulled
    container = await cri.run(await cri.sandbox("p"), "c", ["sleep", "60"], image={"image": name})
    assert (await cri.exec(container, "cat", "/data/kept"))[0] == "upper\n"
    with pytest.raises(CRICallError) as caught:
        await cri.call("PullImage", "Image", image={"image": f"{registry}/team/busybox:absent"})
    assert caught.value.code == "NotFound"


@needs_peer("skopeo")
async def test_a_docker_archive_is_imported_with_its_tags(cri: Cri, tmp_path: Path) -> None:
    source, target = busybox_archive(tmp_path / "image.tar"), tmp_path / "docker.tar"
    argv = ["skopeo", "copy", "--quiet", f"oci-archive:{source}", f"docker-archive:{target}:docker.local/box:7"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    imported = await cri.call("ImportImage", "Image", path=str(target))
    assert imported["images"][0]["repoTags"][-1] == "docker.local/box:7"
    container = await cri.run(await cri.sandbox("p"), "c", ["true"], image={"image": "docker.local/box:7"})
    assert (await cri.finished(container))["exitCode"] == 0


@pytest.mark.skipif(not shutil.which("nft", path="/usr/sbin:/sbin:/usr/bin"), reason="needs nftables")
async def test_host_ports_lead_into_the_pod_and_end_with_it(cri: Cri) -> None:
    port = free_port()
    sandbox = await cri.sandbox("p", portMappings=[{"protocol": "TCP", "containerPort": 7000, "hostPort": port}])
    await cri.listening(await cri.run(sandbox, "c", ["nc", "-ll", "-p", "7000", "-e", "echo", "hello"]), 7000)
    pod = (await cri.call("PodSandboxStatus", podSandboxId=sandbox))["status"]["network"]["ip"]
    for address in ("127.0.0.1", _own_address(pod)):
        with socket.create_connection((address, port), timeout=5) as connection:
            assert connection.recv(100) == b"hello\n"
    await cri.call("RemovePodSandbox", podSandboxId=sandbox)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), timeout=5)


def _own_address(pod: str) -> str:
    """This machine's address on the pod's bridge; nothing is sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((pod, 9))
        return str(probe.getsockname()[0])
