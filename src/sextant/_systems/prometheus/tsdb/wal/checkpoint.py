"""The checkpoint of exemplars and metadata, written before a WAL file is deleted."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
from isal.isal_zlib import crc32

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.core.errors import CorruptionError
from sextant._systems.prometheus.tsdb.wal.records import read_exemplars

VERSION: Final = 1


def save(path: Path, exemplars: Sequence[tuple[Labels, Exemplar]], metadata: Mapping[str, Metadata]) -> None:
    exemplar_fields = [(series, exemplar.labels, exemplar.value, exemplar.time) for series, exemplar in exemplars]
    metadata_fields = {metric: (entry.type, entry.help, entry.unit) for metric, entry in metadata.items()}
    body = msgspec.msgpack.encode((VERSION, exemplar_fields, metadata_fields))
    write_atomic(path, crc32(body).to_bytes(4, "little") + body)


def load(path: Path) -> tuple[list[tuple[Labels, Exemplar]], dict[str, Metadata]]:
    """Load the checkpoint of exemplars and metric metadata. Both are empty if the file does not exist.

    Raises:
        CorruptionError: the file is corrupt, or has another format version.

    """
    if not path.exists():
        return [], {}
    data = path.read_bytes()
    if crc32(data[4:]) != int.from_bytes(data[:4], "little"):
        raise CorruptionError(f"{path}: its checksum is wrong")
    version, *fields = msgspec.msgpack.decode(data[4:])
    if version != VERSION:
        raise CorruptionError(f"{path} has version {version} of the format; this program reads {VERSION}")
    exemplars, metadata_fields = fields
    return read_exemplars(exemplars), {metric: Metadata(*entry) for metric, entry in metadata_fields.items()}
