"""Where the engine gets BuildKit, and when it runs."""

import contextlib
import io
import sys
import tarfile
import tempfile
from pathlib import Path

import pytest

from sextant._systems.containers.docker.buildkit.programs import DIGEST
from sextant._systems.containers.docker.buildkit.programs import IMAGE as BUILDKIT_IMAGE
from tests.support.clusters import needs_node, until
from tests.support.docker.buildkit import (
    CLIENT,
    PROGRAMS,
    buildkit_processes,
    docker,
    gate,
    project,
    require_peers,
    succeeds,
)
from tests.support.docker.engines import host, running, serving, sextant_on
from tests.support.docker.images import IMAGE, store_image, write
from tests.support.docker.registry_gate import PORT
from tests.support.rootless import OUTSIDE, why_not_rootless

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(400)]
with_and_without_root = pytest.mark.parametrize("is_rootless", [False, True])
PATCH = """
import sys
from importlib.machinery import PathFinder

class Patcher:
    def find_spec(name, path, target=None):
        if name != "sextant._systems.containers.docker.buildkit.%s":
            return None
        spec = PathFinder.find_spec(name, path)
        run = spec.loader.exec_module
        spec.loader.exec_module = lambda module: (run(module), setattr(module, %r, %r))
        return spec

sys.meta_path.insert(0, Patcher)
"""
NAME_SERVER = r"""
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.9", 53))
print("ready", flush=True)
while True:
    query, client = server.recvfrom(512)
    record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\xc0\0\2\x63" if query.endswith(b"\0\1\0\1") else b""
    server.sendto(query[:2] + b"\x81\x80\0\1\0" + bytes([bool(record)]) + bytes(4) + query[12:] + record, client)
"""


@pytest.fixture(autouse=True)
def _needs_peers():
    require_peers()


def engine_with(*variables, is_rootless=False, programs=PROGRAMS):
    if is_rootless and (reason := why_not_rootless()):
        pytest.skip(reason)

    def start(engine):
        engine.cluster.prefix += ["env", *variables]
        return sextant_on(engine, more_programs=programs)

    return running(start, is_rootless=is_rootless)


def stand_in_layer():
    files = io.BytesIO()
    with tarfile.open(fileobj=files, mode="w") as archive:
        for name in ("buildkitd", "buildctl"):
            archive.add(PROGRAMS / name, f"usr/bin/{name}")
    return files.getvalue()


def publish_stand_in(engine):
    """Put an image with BuildKit's programs into the host's mirror of Docker Hub, and return its digest."""
    storage = engine.cluster.root / "registry/docker/registry/v2"
    return store_image(storage, BUILDKIT_IMAGE, stand_in_layer(), ["buildkitd"])


def with_pinned_stand_in(engine):
    patches = engine.cluster.root / "patches"
    write(patches / "sitecustomize.py", (PATCH % ("programs", "DIGEST", publish_stand_in(engine))).encode())
    engine.cluster.prefix += ["env", f"PYTHONPATH={patches}"]
    return sextant_on(engine)


def test_another_image_under_the_tag_is_not_run_unless_the_user_loads_it():
    with engine_with(programs=None) as engine:
        publish_stand_in(engine)
        engine.ok("POST", "/images/create", fromImage=BUILDKIT_IMAGE)
        assert f"{BUILDKIT_IMAGE}@{DIGEST} could not be pulled" in engine.ok("GET", "/sextant/builder")["Reason"]
        assert buildkit_processes(engine) == []
        archive = engine.cluster.root / "buildkit.tar"
        for line in (f"save -o {archive} {BUILDKIT_IMAGE}", f"rmi {BUILDKIT_IMAGE}", f"load -i {archive}"):
            succeeds(engine, line)
        assert engine.ok("GET", "/sextant/builder")["Name"] == "buildkit"


@with_and_without_root
def test_the_programs_come_from_the_image(is_rootless):
    if is_rootless and (reason := why_not_rootless()):
        pytest.skip(reason)
    with running(with_pinned_stand_in, is_rootless=is_rootless) as engine:
        assert "the first build pulls it" in engine.ok("GET", "/sextant/builder", probe=1)["Reason"]
        assert engine.request("GET", "/_ping").headers["Builder-Version"] == "1"
        assert engine.ok("GET", "/system/df", type="build-cache")["BuildCache"] == []
        assert buildkit_processes(engine) == []
        succeeds(engine, "build -t made .", project(engine, f"FROM {IMAGE}\nRUN echo made >/word"))
        assert engine.run("cat /word", Image="made").out == "made\n"
        assert "moby/buildkit" not in engine.cluster.sextant("image ls").out
        assert engine.request("GET", "/_ping").headers["Builder-Version"] == "2"
        builder = engine.ok("GET", "/sextant/builder")
        assert engine.cluster.run([builder["Client"], "--addr", builder["Address"], "du"]).code == 0


def test_without_buildkit_a_build_names_the_cause_and_the_remedy(tmp_path):
    for name in ("buildkitd", "buildctl"):
        (tmp_path / name).write_text("#!/bin/sh\necho buildkitd github.com/moby/buildkit v0.25.2 abc\n")
        (tmp_path / name).chmod(0o755)
    with engine_with(programs=tmp_path) as engine:
        folder = project(engine, f"FROM {IMAGE}")
        failed = docker(engine, "build .", folder)
        for part in ("not of version 0.31.2 or later", f"{DIGEST} could not be pulled", "DOCKER_BUILDKIT=0"):
            assert part in failed.err
        requests = (engine.cluster.root / "registry.log").read_text().count("moby/buildkit")
        assert engine.ok("GET", "/sextant/builder")["Name"] == "buildah"
        assert engine.request("POST", "/build", b"", version="2").status == 501
        assert (engine.cluster.root / "registry.log").read_text().count("moby/buildkit") == requests > 0
        assert "could not be pulled" in engine.cluster.sextant("doctor", timeout=200).out


def test_the_cache_keeps_to_its_limit():
    with engine_with("SEXTANT_BUILD_CACHE_GIB=1") as engine:
        folder = project(engine, f"FROM {IMAGE}\nRUN --mount=type=cache,target=/c fallocate -l 1100M /c/large")
        succeeds(engine, "build .", folder)

        def cached_bytes():
            return sum(record["Size"] for record in engine.ok("GET", "/system/df", type="build-cache")["BuildCache"])

        until(lambda: cached_bytes() < 1 << 30, 200, "BuildKit has collected")
        until(lambda: not any(engine.cluster.data_dir.glob("runtime/snapshots/*/fs/large")), 60, "the disk is freed")


def test_buildkit_can_be_turned_off():
    with engine_with("SEXTANT_BUILDER=buildah") as engine:
        assert "SEXTANT_BUILDER=buildah" in docker(engine, "build .", project(engine, f"FROM {IMAGE}")).err
        assert engine.request("GET", "/_ping").headers["Builder-Version"] == "1"
        assert buildkit_processes(engine) == []


@with_and_without_root
def test_an_idle_cluster_has_no_buildkit(is_rootless):
    with tempfile.TemporaryDirectory() as patches:
        Path(patches).chmod(0o755)
        Path(patches, "sitecustomize.py").write_text(PATCH % ("service", "IDLE_SECONDS", 2.0))
        with engine_with(f"PYTHONPATH={patches}", is_rootless=is_rootless) as engine:
            assert engine.ok("POST", "/build/prune")["SpaceReclaimed"] == 0
            assert not (engine.cluster.data_dir / "runtime/docker/buildkit-v1").exists()
            folder = project(engine, f"FROM {IMAGE}\nRUN sleep 5")
            succeeds(engine, "build .", folder)
            until(lambda: not (engine.cluster.data_dir / "runtime/docker/buildkit-v1/run").exists(), 120)
            assert buildkit_processes(engine) == []
            assert engine.run("echo still", Image=IMAGE).out == "still\n"
            assert "CACHED" in succeeds(engine, "build .", folder).err


def test_pulls_use_the_clusters_proxy_and_steps_a_name_server_on_loopback():
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        engine = stack.enter_context(host(root))
        log = stack.enter_context(gate(engine))
        stack.enter_context(serving([*engine.cluster.prefix, sys.executable, "-c", NAME_SERVER], root / "dns", "ready"))
        engine.cluster.run(["sh", "-c", "echo nameserver 127.0.0.9 >/run/resolv.test"])
        engine.cluster.prefix += ["env", f"HTTP_PROXY=http://{OUTSIDE}:{PORT}"]
        stack.enter_context(sextant_on(engine, more_programs=PROGRAMS))
        until(engine.answers)
        write(engine.cluster.data_dir / "certs.d/far.test/hosts.toml", b'server = "http://far.test"\n')
        folder = project(engine, "FROM far.test/library/alpine\nRUN nslookup -type=a some.test | grep 192.0.2.99")
        succeeds(engine, "build .", folder)
        assert "http://far.test/v2/library/alpine/manifests/latest" in log.read_text()


@with_and_without_root
def test_a_tests_private_engine_builds_with_buildkit(is_rootless):
    if is_rootless and (reason := why_not_rootless()):
        pytest.skip(reason)
    with tempfile.TemporaryDirectory() as root, host(Path(root), is_rootless=is_rootless) as machine:
        docker(machine, "--version")
        folder = project(machine, 'FROM scratch\nCOPY busybox /\nRUN ["/busybox", "mkdir", "/made"]')
        write(folder / "busybox", Path("/bin/busybox").read_bytes())
        (folder / "busybox").chmod(0o755)
        script = f'[ -z "$DOCKER_BUILDKIT" ] && {CLIENT} build -t a {folder} && {CLIENT} run a /busybox ls -d /made'
        command = ["sh", "-c", f'PATH=$PATH:{PROGRAMS} exec "$@"', "sh", sys.executable, "-m", "sextant", "test"]
        settings = {"DOCKER_CONFIG": machine.variables["DOCKER_CONFIG"]}
        result = machine.cluster.run([*command, "--docker", "--", "sh", "-c", script], env=settings, timeout=300)
        assert (result.code, result.out) == (0, "/made\n"), result.err
