"""Conformance checks for container runtime plug-ins. Each raises ``AssertionError`` on a violation.

``check_runtime`` exercises every plug-in type through a pod's lifecycle; the others test one type in depth.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.registry import Registry
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError, NotFoundError, VerificationError
from sextant._shared.images.oci.layout import FileEntry, write_layer
from sextant._shared.images.oci.manifest import Descriptor, digest_of
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.repository import Fetcher
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.image.differ import Differ
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.verification import ImageVerifier
from sextant._systems.containers.runtime.server import RuntimeServer
from sextant._systems.kubernetes.node.cri import IMAGES, RUNTIME, CRIClient

Candidate = tuple[Reference, Descriptor, Fetcher]


@contextmanager
def _raising(kind: type[Exception], case: str) -> Iterator[None]:
    try:
        yield
    except kind:
        return
    raise AssertionError(f"{case} must raise {kind.__name__}")


def check_content(store: ContentStore) -> None:
    digest = digest_of(b"whole")
    with store.ingest(digest) as writer:
        writer.write(b"who")
    assert not store.has(digest), "a blob is not there before its commit"
    with store.ingest(digest) as writer:
        writer.write(b"whole"[writer.offset :])
        writer.commit(digest, 5)
    assert store.path(digest).read_bytes() == store.read(digest) == b"whole", "an ingest is resumed"
    with _raising(ImageError, "content under another digest"):
        store.put(b"other", digest)
    store.delete(digest)
    with _raising(NotFoundError, "reading what was deleted"):
        store.read(digest)


async def check_differ(differ: Differ, directory: Path) -> None:
    """Check a differ, the plug-in that unpacks image layers. ``directory`` is an empty directory to work in."""
    layer, blob, good, bad = (
        write_layer({"a/b": FileEntry(b"text", 0o4750)}),
        directory / "blob",
        directory / "good",
        directory / "bad",
    )
    blob.write_bytes(layer)
    good.mkdir()
    bad.mkdir()
    applied = await differ.apply(blob, good, digest_of(layer))
    assert ((good / "a/b").read_bytes(), (good / "a/b").stat().st_mode & 0o7777) == (b"text", 0o4750)
    assert "a" in applied["implied"], "directories that the layer leaves out are named"
    with _raising(ImageError, "a layer of another digest"):
        await differ.apply(blob, bad, digest_of(b""))


def check_snapshotter(open_snapshotter: Callable[[], Snapshotter]) -> None:
    """Check a snapshotter plug-in. Each call of ``open_snapshotter`` must reopen the same directory."""
    snapshotter = open_snapshotter()
    for name, parent in (("lower", ""), ("upper", "lower")):
        layer = snapshotter.new_layer()
        for file in (name, "both"):
            (layer / "fs" / file).write_text(name)
        snapshotter.commit_layer(layer, name, parent, {"implied": [], "size": 10})
    try:
        first, second = (snapshotter.prepare(key, "upper") for key in ("first", "second"))
        assert {path.name: path.read_text() for path in first.iterdir()} == {
            "lower": "lower",
            "upper": "upper",
            "both": "upper",
        }
        (first / "lower").write_text("changed")
        assert (second / "lower").read_text() == "lower", "what one container writes no other sees"
        assert all(snapshotter.usage("first")), "what is written is counted"
        snapshotter = open_snapshotter()
        assert (snapshotter.mount("first") / "lower").read_text() == "changed", "a restart loses nothing"
        with _raising(NotFoundError, "a parent that does not exist"):
            snapshotter.prepare("third", "absent")
    finally:
        for key in ("first", "second", "first"):
            snapshotter.remove(key)
    assert not first.exists(), "nothing stays of a snapshot"
    assert {snapshot.key for snapshot in open_snapshotter().all()} == {"lower", "upper"}


async def check_verifier(verifier: ImageVerifier, allowed: Candidate, refused: Candidate) -> None:
    """Check that an image verifier plug-in accepts ``allowed`` and rejects ``refused``.

    Both are verified twice, alternately, to show that one result does not affect the next.
    """
    for _ in range(2):
        await verifier.verify(*allowed)
        with _raising(VerificationError, f"verifying {refused[0]}"):
            await verifier.verify(*refused)


async def check_runtime(config: RuntimeConfig, plugins: Registry, image: Path | str, handler: str = "") -> None:
    """Check the runtime plug-ins in ``plugins`` by running a pod across a restart of the runtime. Requires root.

    ``image`` is the path of an archive or a reference to pull, and must contain a shell. ``handler`` is the pod's CRI
    runtime handler, "" for the default.
    """
    logs, linux = config.data_dir / "logs", {"securityContext": {"namespaceOptions": {"pid": "CONTAINER"}}}
    pod = {"metadata": {"name": "kit", "uid": "kit"}, "hostname": "kit", "logDirectory": str(logs), "linux": linux}
    script = "trap 'echo bye; exit 7' TERM; echo kept >/file; while :; do sleep 1 & wait; done"
    try:
        async with _serving(config, plugins) as cri:
            listed = (await cri.call(RUNTIME, "ListPlugins", {}))["plugins"]
            assert not [entry for entry in listed if entry["status"] == "error"], listed
            await (cri.pull(image) if isinstance(image, str) else cri.call(IMAGES, "ImportImage", {"path": str(image)}))
            (found,) = await cri.images()
            sandbox = await cri.run_sandbox(pod, handler)
            wanted = {"metadata": {"name": "main"}, "image": {"image": found["id"]}, "command": ["sh", "-c", script]}
            container = await cri.create_container(sandbox, {**wanted, "logPath": "0.log", "linux": linux}, pod)
            await cri.start_container(container)
            await cri.remove_image(found["id"])
        async with _serving(config, plugins) as cri:
            seen = await cri.exec_sync(container, ["sh", "-c", "until [ -s /file ]; do :; done; cat /file; exit 3"], 60)
            assert seen == (b"kept\n", 3), f"a container outlives the runtime and its image: {seen}"
            await cri.call(RUNTIME, "UpdateContainerResources", {"containerId": container, "linux": {"cpuShares": 512}})
            await cri.stop_container(container, 60)
            observed = await cri.observe("")
            assert observed.sandboxes[0].addresses, "a pod has an address"
            assert [run.exit_code for run in observed.runs()] == [7], "the stop signal and the exit code get through"
            assert "stdout F bye" in (logs / "0.log").read_text(), "the last words are in the log"
    finally:
        async with _serving(config, plugins) as cri:
            await cri.call(RUNTIME, "StopAll", {})
    assert not _is_mounted_below(config.root), "no mount is left"


def _is_mounted_below(directory: Path) -> bool:
    return f"{directory}/" in Path("/proc/self/mounts").read_text()


@asynccontextmanager
async def _serving(config: RuntimeConfig, plugins: Registry) -> AsyncIterator[CRIClient]:
    async with running({"runtime": RuntimeServer(config, SystemClock(), plugins)}):
        transport = HttpClient(f"unix://{config.socket_path}")
        try:
            yield CRIClient(transport)
        finally:
            await transport.close()
