"""Writing an archive: the manifest, the members, and the index."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

import msgspec
from isal import isal_zlib

from sextant._cluster.capture.index import INDEX, LONGEST_PATH, IndexedTar, encode_index
from sextant._cluster.capture.manifest import MANIFEST, ORIGIN, Manifest
from sextant._shared.foundation.formats.tar.entries import REGULAR, Entry

_GZIP = 31
_LEVEL = 1


def is_compressed(archive: Path) -> bool:
    return archive.suffix.lower() in (".gz", ".tgz")


@contextmanager
def writing(file: IO[bytes], manifest: Manifest, *, compress: bool) -> Iterator[IndexedTar]:
    """Begin an archive in ``file``, which need not be seekable. It gets its end only if the block does not raise."""
    compressor = isal_zlib.compressobj(_LEVEL, wbits=_GZIP)

    def write(data: bytearray) -> None:
        file.write(compressor.compress(data) if compress else data)

    tar = IndexedTar(write, LONGEST_PATH - len(os.fsencode(f"{manifest.origin}/")))
    tar.add_global_record(ORIGIN, manifest.origin)
    _add_document(tar, MANIFEST, msgspec.json.encode(msgspec.structs.replace(manifest, has_index=True)), manifest)
    yield tar
    tar.index.checksums = bytes(tar.checksums)
    _add_document(tar, INDEX, encode_index(tar.index), manifest)
    tar.finish()
    if compress:
        file.write(compressor.flush())


def _add_document(tar: IndexedTar, name: str, data: bytes, manifest: Manifest) -> None:
    tar.add(Entry(name, REGULAR, mode=0o600, size=len(data), mtime_ns=int(manifest.created) * 10**9), data)
