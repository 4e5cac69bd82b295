"""Assembles a distribution's image from its downloads.

Archives are unpacked in memory, straight into the image's one layer. The same lock gives the same layer.
"""

import asyncio
import io
import posixpath
import re
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import orjson

from sextant._cluster.addons.instrumentation.distributions import Distribution, package_file
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.images.building.layers import Entry, store_layer, with_parents
from sextant._shared.images.content import ContentStore
from sextant._shared.images.local import LocalImage, store_file
from sextant._shared.images.oci.manifest import OCI_CONFIG, OCI_MANIFEST, write_manifest
from sextant._shared.images.oci.platform import host_platform

if TYPE_CHECKING:
    from sextant._cluster.addons.instrumentation import downloads
else:
    downloads = DeferredModule("sextant._cluster.addons.instrumentation.downloads")

_UNUSED_BY_NODE = re.compile(r".*\.(map|[cm]?ts|md)|build/(esm|esnext)/.*")
_SDK_METADATA = re.compile(r"opentelemetry_(api|sdk|exporter|propagator)[^/]*\.dist-info/.*")


async def build_distribution(distribution: Distribution, content: ContentStore) -> LocalImage:
    """Download a distribution, and store its image in ``content``."""
    if distribution.language == "python":
        with tempfile.TemporaryDirectory(prefix="sextant-wheels-") as work:
            wheels = await downloads.download_wheels(distribution.lock, Path(work))
            files = await asyncio.to_thread(dict, _python_files(wheels))
    elif distribution.language == "nodejs":
        files = await asyncio.to_thread(dict, _node_files(await downloads.download_npm_packages(distribution.lock)))
    else:
        files = {"javaagent.jar": await downloads.download_maven_artifact(distribution.lock)}
    files |= {path: package_file(source) for path, source in distribution.loaders}
    return await asyncio.to_thread(_store_image, files, content)


def _python_files(wheels: Mapping[str, Sequence[Path]]) -> Iterator[tuple[str, bytes]]:
    """Yield the files where ``python_loader`` expects them: OpenTelemetry's apart from the packages that it needs."""
    for version, wheel in ((key, path) for key, paths in wheels.items() for path in paths):
        with zipfile.ZipFile(wheel) as archive:
            for name in (member.filename for member in archive.infolist() if not member.is_dir()):
                if ".dist-info/" in name:
                    folder = "metadata/" if _SDK_METADATA.fullmatch(name) else "notices/"
                else:
                    folder = "" if name.startswith("opentelemetry/") else "private/"
                yield f"{version}/{folder}{name}", archive.read(name)


def _node_files(tarballs: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for directory, tarball in tarballs.items():
        with tarfile.open(fileobj=io.BytesIO(tarball), mode="r|gz") as archive:
            for member in archive:
                name = posixpath.normpath(member.name).partition("/")[2]
                if member.isreg() and not _UNUSED_BY_NODE.fullmatch(name) and (file := archive.extractfile(member)):
                    yield f"{directory}/{name}", file.read()


def _store_image(files: Mapping[str, bytes], content: ContentStore) -> LocalImage:
    tree = with_parents({f"/{path}": Entry(data, mode=0o644) for path, data in files.items()})
    (layer, diff_id), platform = store_layer(tree, content), host_platform()
    rootfs = {"type": "layers", "diff_ids": [diff_id]}
    config = orjson.dumps({"architecture": platform.architecture, "os": platform.os, "config": {}, "rootfs": rootfs})
    manifest = write_manifest(store_file(content, io.BytesIO(config), OCI_CONFIG), [layer])
    return LocalImage(content, store_file(content, io.BytesIO(manifest), OCI_MANIFEST))
