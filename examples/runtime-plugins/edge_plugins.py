"""A snapshotter in memory, and a verifier that refuses large images."""

from dataclasses import dataclass
from pathlib import Path

from sextant.images import (
    Descriptor,
    Fetcher,
    Index,
    Reference,
    VerificationError,
    host_platform,
    parse_manifest,
    select,
)
from sextant.plugins import Deps, Factory
from sextant.runtime import SkipPlugin, Snapshotter, mount


class MemorySnapshotter(Snapshotter):
    """After a reboot images are unpacked again from the content store."""

    def __init__(self, directory: Path, size: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        if not directory.is_mount():
            mount("snapshots", str(directory), "tmpfs", options=f"mode=700,size={size}")
        super().__init__(directory, use_overlay=True)


def memory_snapshotter(settings: dict[str, str], deps: Deps) -> Snapshotter:
    config = deps["context"].config
    if config.snapshotter != "memory":
        raise SkipPlugin("another snapshotter is in use")
    return MemorySnapshotter(config.state_dir / "snapshots", settings["size"])


@dataclass(frozen=True)
class SizeLimit:
    megabytes: float = 500

    async def verify(self, reference: Reference, descriptor: Descriptor, fetcher: Fetcher) -> None:
        _, data = await fetcher.manifest(descriptor.digest)
        document = parse_manifest(data, descriptor.media_type)
        if isinstance(document, Index):
            await self.verify(reference, select(document.manifests, host_platform()), fetcher)
        elif (size := sum(layer.size for layer in document.layers) / 1e6) > self.megabytes:
            raise VerificationError(f"it has {size:g} MB, and {self.megabytes:g} are allowed")


SNAPSHOTTER = Factory("runtime.snapshotter", "memory", lambda: {"size": "50%"}, memory_snapshotter)
VERIFIER = Factory("runtime.image-verifier", "size", SizeLimit, lambda limit, _deps: limit)
