"""Where backups are kept: ``s3://`` URLs, the settings of their server, and the names of numbered archives."""

import hashlib
import os
import re
import secrets
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.offsite.machine import is_other_machine, machine_identifiers
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import write_atomic

ENCRYPTED_SUFFIX = ".age"
ARCHIVE_SUFFIXES = (".tar", ".gz", ".tgz", ENCRYPTED_SUFFIX)
REMEMBERED_ARCHIVES = 1000
_REMOTE = re.compile(r"\s*(s3:|[^/]+:/)", re.IGNORECASE)
"""Matches URLs, also with a slash too few, and scp's ``HOST:/PATH``."""
_S3 = re.compile(r"s3://([a-z0-9][a-z0-9._-]*)(?:/(.*))?", re.IGNORECASE)
_ENDPOINT = re.compile(r"https?://[^/@\s?#]+(/[^\s?#]*)?")
_NUMBERED = re.compile(r"(sextant-[0-9a-f]{8}-)([0-9]+)-([0-9]{8}T[0-9]{6}Z)\.tar\.gz(?:\.age)?")


class LocationError(SextantError, ValueError):
    """A text is neither a path nor an ``s3://`` URL."""


class S3Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The section ``s3`` of ``backup.yaml``. What it leaves out comes from AWS' variables and files."""

    endpoint: str = ""
    region: str = ""
    access_key: str = ""
    secret_key: str = ""
    ca_file: str = ""

    def __post_init__(self) -> None:
        if self.endpoint and not _ENDPOINT.fullmatch(self.endpoint):
            raise ValueError("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]")
        if bool(self.access_key) != bool(self.secret_key):
            raise ValueError("access_key and secret_key must be given together")


class S3Location(NamedTuple):
    """An archive in a bucket, or a folder of them: then ``key`` is empty or ends in a slash."""

    bucket: str
    key: str

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.key}"

    @property
    def is_folder(self) -> bool:
        return not self.name

    @property
    def name(self) -> str:
        return self.key.rpartition("/")[2]

    def joined(self, name: str) -> S3Location:
        return S3Location(self.bucket, self.key + name)


def is_remote(text: str) -> bool:
    return bool(_REMOTE.match(text))


def s3_location(text: str) -> S3Location | None:
    """Parse an ``s3://`` URL, or return None for a path. A key without an archive's suffix names a folder.

    Raises:
        LocationError: it is another URL. The message has only its scheme, as the rest may hold a password.

    """
    if not is_remote(text):
        return None
    if not (match := _S3.fullmatch(text.strip())):
        scheme = text.strip().partition(":")[0]
        raise LocationError(
            f"cannot keep backups at {scheme + ':...'!r}: use s3://BUCKET/PREFIX, or a path on a mounted disk"
        )
    key = match[2] or ""
    if "?" in key or not key.isprintable() or {"", ".", ".."} & set(key.removesuffix("/").split("/") if key else ()):
        raise LocationError(f"the key in s3://{match[1]}/... must have no '?', '//', '.' or '..' segment")
    is_whole = not key or key.lower().endswith(("/", *ARCHIVE_SUFFIXES))
    return S3Location(match[1], key if is_whole else f"{key}/")


class NumberedName(NamedTuple):
    """The name of an archive in a series. Its number orders it, whatever the clock has done."""

    series: str
    number: int
    time: float

    @classmethod
    def parse(cls, name: str) -> NumberedName | None:
        match = _NUMBERED.fullmatch(name)
        try:
            return cls(match[1], int(match[2]), datetime.fromisoformat(match[3]).timestamp()) if match else None
        except ValueError:  # no date, so no name of ours
            return None

    def text(self, *, is_encrypted: bool) -> str:
        stem = f"{self.series}{self.number:06d}-{datetime.fromtimestamp(self.time, UTC):%Y%m%dT%H%M%SZ}"
        return f"{stem}.tar.gz{ENCRYPTED_SUFFIX if is_encrypted else ''}"


def staging_directory(layout: Layout) -> Path:
    """Return where an archive waits to be encrypted, uploaded or restored."""
    return layout.run / "transfer"


def destination_link(layout: Layout) -> Path:
    """Return the link to the local file that a transfer is writing, which the backup must leave out."""
    return staging_directory(layout) / "destination"


def own_series(layout: Layout) -> str:
    """Return how the names of this data directory's archives begin. A restored or copied directory gets another."""
    if not (file := layout.run / "owner-id").exists():
        _begin_series(layout)
    return f"sextant-{hashlib.sha256(file.read_bytes() + os.fsencode(layout.root.resolve())).hexdigest()[:8]}-"


class _Written(msgspec.Struct):
    """The archives of its series that a data directory takes for its own: those listed, and any before ``since``."""

    version: Literal[1]
    since: float
    archives: list[tuple[int, int]]
    """The number and time of each."""
    machine: dict[str, list[str]] = {}
    """The identifiers of the machine that has written them."""


def leave_shared_series(layout: Layout, names: Iterable[NumberedName], now: float) -> str:
    """Begin a new series if this data directory is a clone, or has one; return a warning then, else "".

    It is a clone if another machine has written its record. It has one if its record lacks one of ``names``.
    ``names`` are the archives of ``own_series`` in a folder. After a warning, none of them may be deleted.
    Where no record was kept, as by earlier releases, the archives until ``now`` count as this data directory's.
    """
    found = [(name.number, int(name.time)) for name in names]
    if (written := _read_written(layout)) is None:
        _save_written(layout, _Written(1, int(now), sorted(found), machine_identifiers()))
        return ""
    if is_other_machine(written.machine, machine_identifiers()):
        shared = own_series(layout)
        _begin_series(layout)
        return (
            f"the archives named {shared}* were written on another machine, of whose disk this may be a clone: "
            f"those are no longer deleted from here, and new ones are named {own_series(layout)}*"
        )
    if not written.machine and (machine := machine_identifiers()):  # an earlier release has written the record
        _save_written(layout, msgspec.structs.replace(written, machine=machine))
    if all(time < written.since for _, time in set(found) - set(written.archives)):
        return ""
    return leave_series(layout)


def leave_series(layout: Layout) -> str:
    """Begin a new series, since a clone of this data directory writes to the present one. Return a warning."""
    shared = own_series(layout)
    _begin_series(layout)
    return (
        f"an archive named {shared}* was not written from this data directory, but perhaps from a clone of its disk: "
        f"those are no longer deleted from here, and new ones are named {own_series(layout)}*"
    )


def note_archive(layout: Layout, name: NumberedName) -> None:
    """Record an archive as this data directory's. Call it before writing, so that a crash leaves none unrecorded."""
    written = _read_written(layout) or _Written(1, name.time, [])
    archives = [*written.archives, (name.number, int(name.time))]
    since = max([written.since, *(time + 1 for _, time in archives[:-REMEMBERED_ARCHIVES])])
    machine = written.machine | machine_identifiers()
    _save_written(layout, _Written(1, since, archives[-REMEMBERED_ARCHIVES:], machine))


def _begin_series(layout: Layout) -> None:
    write_atomic(layout.run / "owner-id", secrets.token_hex(16))
    _save_written(layout, _Written(1, 0, [], machine_identifiers()))


def _written_file(layout: Layout) -> Path:
    return layout.run / "written-backups.json"


def _read_written(layout: Layout) -> _Written | None:
    if not (file := _written_file(layout)).exists():
        return None
    try:
        return msgspec.json.decode(file.read_bytes(), type=_Written)
    except msgspec.DecodeError:  # backups go on, and no archive is taken for this data directory's
        return _Written(1, 0, [])


def _save_written(layout: Layout, written: _Written) -> None:
    write_atomic(_written_file(layout), msgspec.json.encode(written))
