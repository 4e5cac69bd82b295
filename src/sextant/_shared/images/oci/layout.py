"""Writing an image as an OCI layout archive: what ``sextant image load`` and every other OCI tool reads."""

import gzip
import io
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.images.oci.manifest import OCI_CONFIG, OCI_INDEX, OCI_LAYER, OCI_MANIFEST, Descriptor, digest_of
from sextant._shared.images.oci.platform import Platform, host_platform


@dataclass(frozen=True, slots=True)
class FileEntry:
    """One entry of a layer: a file with ``data``, a directory (mode has 0o040000) or, with ``link``, a symlink."""

    data: bytes = b""
    mode: int = 0o644
    link: str = ""
    is_directory: bool = False
    uid: int = 0
    gid: int = 0


def write_layer(entries: Mapping[str, FileEntry]) -> bytes:
    """Pack ``entries`` (by path) into an uncompressed tar, the same bytes for the same entries."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for path in sorted(entries):
            entry = entries[path]
            info = tarfile.TarInfo(path.strip("/"))
            info.mode, info.uid, info.gid = entry.mode, entry.uid, entry.gid
            if entry.is_directory:
                info.type = tarfile.DIRTYPE
            elif entry.link:
                info.type, info.linkname = tarfile.SYMTYPE, entry.link
            else:
                info.size = len(entry.data)
            archive.addfile(info, io.BytesIO(entry.data))
    return buffer.getvalue()


def write_archive(
    target: Path,
    layers: Sequence[bytes],
    *,
    name: str,
    config: Mapping[str, Any],
    platform: Platform | None = None,
) -> str:
    """Write an OCI layout tar with one image called ``name``; returns the manifest's digest.

    ``layers`` are uncompressed tars, base first; ``config`` is the image config's ``config`` object (Cmd, Env, User …).
    """
    at = platform or host_platform()
    blobs: dict[str, bytes] = {}
    layer_descriptors = [_blob(blobs, f"{OCI_LAYER}+gzip", gzip.compress(layer, 6, mtime=0)) for layer in layers]
    image_config = {
        "architecture": at.architecture,
        "os": at.os,
        **({"variant": at.variant} if at.variant else {}),
        "config": dict(config),
        "rootfs": {"type": "layers", "diff_ids": [digest_of(layer) for layer in layers]},
    }
    manifest = {
        "schemaVersion": 2,
        "mediaType": OCI_MANIFEST,
        "config": _blob(blobs, OCI_CONFIG, orjson.dumps(image_config)).to_json(),
        "layers": [descriptor.to_json() for descriptor in layer_descriptors],
    }
    top = _blob(blobs, OCI_MANIFEST, orjson.dumps(manifest))
    entry = {
        **top.to_json(),
        "annotations": {"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name},
    }
    index = {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [entry]}
    _write_tar(target, {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}', "index.json": orjson.dumps(index), **blobs})
    return top.digest


def _blob(blobs: dict[str, bytes], media_type: str, data: bytes) -> Descriptor:
    digest = digest_of(data)
    blobs[f"blobs/sha256/{digest.removeprefix('sha256:')}"] = data
    return Descriptor(media_type, digest, len(data))


def _write_tar(target: Path, files: Mapping[str, bytes]) -> None:
    with tarfile.open(target, "w", format=tarfile.PAX_FORMAT) as archive:
        for path, data in files.items():
            info = tarfile.TarInfo(path)
            info.size, info.mode = len(data), 0o644
            archive.addfile(info, io.BytesIO(data))
