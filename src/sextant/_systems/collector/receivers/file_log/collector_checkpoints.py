"""Reads the checkpoints of the Collector's ``file_log``, in its JSON and protobuf encodings."""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from sextant._shared.foundation.formats.bbolt import Database
from sextant._shared.wire.proto.codec import Schema
from sextant._systems.collector.receivers.file_log.checkpoints import Checkpoint
from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.takeover import BUCKET

_LIST_KEY: Final = re.compile(rb".*\.knownFiles\d*")
"""The current checkpoints, or those of one poll in the archive. The prefix is the input operator's ID."""
_ARCHIVE_KEY: Final = re.compile(rb".*\.(?:knownFilesArchiveIndex|knonwFilesPollsToArchive)")  # upstream's spelling
_GZIP: Final = b"\x1f\x8b"
_LIST: Final = Schema(
    "List: 1 files *File\n"
    "File: 1 Fingerprint Fingerprint, 2 Offset int64, 3 RecordNum int64, 4 FileAttributes bytes,"
    " 5 HeaderFinalized bool, 8 FileType string\n"
    "Fingerprint: 1 first_bytes bytes"
)["List"]


class _Fingerprint(msgspec.Struct):
    first_bytes: bytes | None


class _File(msgspec.Struct, rename="pascal"):
    fingerprint: _Fingerprint
    offset: int = 0
    record_num: int = 0
    file_attributes: dict[str, Any] | None = None
    header_finalized: bool = False
    file_type: str = ""
    truncate_skipping: bool = False


def collector_checkpoints(database: Database, config: FileLogConfig) -> Iterator[Checkpoint]:
    """Yield the checkpoints in the Collector's file. There may be several for one log file.

    Raises:
        ValueError: a key or a checkpoint has an unknown form.

    """
    for key, value in database.items(BUCKET):
        if _ARCHIVE_KEY.fullmatch(key):
            continue
        if not _LIST_KEY.fullmatch(key):
            raise ValueError(f"file_log has no key {key[:40]!r} in the versions that are known")
        try:
            files = _from_json(value) if value[:1].isdigit() else _from_protobuf(value)
        except (ValueError, msgspec.MsgspecError) as error:
            raise ValueError(f"its known files are unreadable: {error}") from error
        for file in files:
            if file.fingerprint.first_bytes:
                yield _checkpoint(file, file.fingerprint.first_bytes, config)


def _from_json(value: bytes) -> list[_File]:
    count, _, lines = value.partition(b"\n")
    files = msgspec.json.Decoder(_File).decode_lines(lines)
    if len(files) != int(count):
        raise ValueError(f"{int(count)} are announced, and {len(files)} are there")
    return files


def _from_protobuf(value: bytes) -> list[_File]:
    return [
        msgspec.convert(
            {
                **file,
                "Fingerprint": {"first_bytes": file.get("Fingerprint", {}).get("first_bytes")},
                "FileAttributes": json.loads(file.get("FileAttributes") or "null"),
            },
            _File,
        )
        for file in _LIST.decode(value).get("files", [])
    ]


def _checkpoint(file: _File, fingerprint: bytes, config: FileLogConfig) -> Checkpoint:
    if file.offset < 0:
        raise ValueError(f"a file has the offset {file.offset}")
    if config.compression and fingerprint.startswith(_GZIP):
        raise ValueError("it identifies compressed files by their compressed bytes, as older Collectors did")
    of_header = {key: value for key, value in (file.file_attributes or {}).items() if not key.startswith("log.file.")}
    return Checkpoint(
        fingerprint,
        file.offset,
        file.record_num,
        of_header,
        is_in_header=config.header is not None and not file.header_finalized,
        is_cut=file.truncate_skipping,
        is_packed_offset=config.compression == "gzip" or (config.compression == "auto" and file.file_type == ".gz"),
    )
