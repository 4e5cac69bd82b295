"""Keeps the writes that a member took after another control plane had left their cluster to restore a snapshot.

There are such writes only if the restore could not fence the cluster. They are not merged into the restored objects:
only the owner knows which still make sense. The file is described in docs/format/machines.md.
"""

import contextlib
import logging
from pathlib import Path
from typing import Literal

import msgspec
import orjson

from sextant._cluster.ha.member import MemberError, data_directory, has_data
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.etcd_directory import export_member
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log import TOMBSTONE
from sextant._systems.kubernetes.apiserver.persistence.ciphers import Cipher, read_encryption_config
from sextant._systems.kubernetes.apiserver.persistence.keys import ROOT

_TRANSIENT = (f"{ROOT}events/", f"{ROOT}leases/")
"""The prefixes of what a cluster writes all the time, and nobody would want back."""
_HEALTH_PROBE = f"{ROOT}health"

logger = logging.getLogger("sextant.etcd")


class SetAside(msgspec.Struct):
    """The last write to each object, by its key in the store. An encrypted value stays encrypted."""

    version: Literal[1]
    has_all_deletions: bool
    """False if etcd has compacted a part of the period, which forgets deletions."""
    objects: dict[str, JSONObject] = {}
    encrypted: dict[str, bytes] = {}
    deleted: list[str] = []


def set_aside_writes(layout: Layout, after: int) -> None:
    """Save what the stopped member has of the revisions above ``after``, if anything. It can be repeated.

    Raises:
        MemberError: they are not saved, so the member's data must stay.

    """
    if not has_data(layout):
        return
    scratch = layout.etcd / "setting-aside"
    try:
        remove_path(scratch)
        # etcd syncs an entry before it is acknowledged, but not the mark that it is committed.
        export_member(data_directory(layout), scratch, with_uncommitted=True)
        writes = _writes_in(scratch, after)
        if writes != SetAside(1, has_all_deletions=True):
            file = _directory(layout) / f"after-{after}.json"
            make_dir(file.parent)
            write_atomic(file, msgspec.json.format(msgspec.json.encode(writes)))
            logger.warning("%s", _notice(layout, file))
    except (SextantError, StoreError, OSError) as error:
        raise MemberError(
            f"the writes that the restore has not seen cannot be set aside ({error}): mend that, or go on without "
            f"them by moving {data_directory(layout) / 'member'} elsewhere"
        ) from error
    finally:
        remove_path(scratch)


def _writes_in(store: Path, after: int) -> SetAside:
    with contextlib.closing(FileLog(store)) as log:
        log.open()
        latest = {row.key.decode(errors="replace"): row for row in log.rows() if row.revision > after}
        compacted = log.meta().get("compact_revision", 0)
    writes = SetAside(1, has_all_deletions=compacted <= after)
    for key, row in sorted(latest.items()):
        if not key.startswith(ROOT) or key.startswith(_TRANSIENT) or key == _HEALTH_PROBE:
            continue
        if row.kind == TOMBSTONE:
            writes.deleted.append(key)
        elif row.value.startswith(b"{"):
            writes.objects[key] = orjson.loads(row.value)
        else:
            writes.encrypted[key] = row.value
    return writes


def set_aside_notices(layout: Layout) -> list[str]:
    """Return a sentence on each file of writes, until the owner deletes it."""
    return [_notice(layout, file) for file in sorted(_directory(layout).glob("after-*.json"))]


def _notice(layout: Layout, file: Path) -> str:
    command = to_type("member", "set-aside", str(file), layout=layout)
    return (
        "this machine took writes after a restore elsewhere, and the cluster lacks them: "
        f"'{command}' prints them; then delete that file"
    )


def _directory(layout: Layout) -> Path:
    return layout.etcd / "set-aside"


def read_set_aside(layout: Layout, file: Path) -> SetAside:
    """Read a file of writes, and move to its ``objects`` each value that the cluster's keys decrypt."""
    try:
        writes = msgspec.json.decode(file.read_bytes(), type=SetAside)
    except msgspec.DecodeError as error:
        raise MemberError(f"{file} cannot be read: {error}") from error
    for cipher in _all_ciphers(layout):
        for key, value in list(writes.encrypted.items()):
            if not value.startswith(cipher.prefix):
                continue
            if plain := cipher.open(value.removeprefix(cipher.prefix), key.encode()):
                writes.objects[key] = orjson.loads(plain)
                del writes.encrypted[key]
    return writes


def _all_ciphers(layout: Layout) -> list[Cipher]:
    file = layout.root / "encryption.yaml"
    entries = read_encryption_config(file).resources if presence.has_settings(file) else []
    return [cipher for entry in entries for provider in entry.providers for cipher in provider.ciphers()]


def as_manifest(stored: JSONObject) -> JSONObject:
    """Return an object without the metadata that would keep ``kubectl apply`` from taking it."""
    generated = ("uid", "creationTimestamp", "generation", "managedFields")
    metadata = {name: value for name, value in stored["metadata"].items() if name not in generated}
    return {**stored, "metadata": metadata}
