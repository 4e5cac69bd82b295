"""A set of keys, and its installation in a data directory: all of it or, until the journal is written, none."""

from pathlib import Path
from typing import Final, Literal

import msgspec

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir, write_atomic, write_if_changed
from sextant._systems.kubernetes.apiserver.pki.rotation import CROSS_CERTIFICATE_FILE, RECORD_FILE

RECORD: Final = f"pki/{RECORD_FILE}"
CROSS_CERTIFICATE: Final = f"pki/{CROSS_CERTIFICATE_FILE}"
KEY_FILES: Final = (
    *(f"pki/{name}.{part}" for name in ("ca", "front-proxy-ca", "etcd/ca") for part in ("crt", "key")),
    *("pki/sa.key", "pki/sa.pub", RECORD, CROSS_CERTIFICATE, "mesh/ca-key.pem", "mesh/ca-cert.pem", "encryption.yaml"),
)
_REQUIRED: Final = {"pki/ca.crt", "pki/ca.key", RECORD}


class KeySet(msgspec.Struct, frozen=True):
    """The contents of ``KEY_FILES``, as far as the cluster has them. See docs/format/machines.md."""

    version: Literal[1]
    files: dict[str, bytes]


def read_keys(file: Path) -> KeySet:
    try:
        keys = msgspec.json.decode(file.read_bytes(), type=KeySet)
    except msgspec.DecodeError as error:
        raise SextantError(f"{file} was not written by 'sextant certs rotate-ca': {error}") from error
    if not _REQUIRED <= keys.files.keys() <= set(KEY_FILES):
        raise SextantError(f"{file} does not hold the files that this version of Sextant rotates")
    return keys


def write_keys(file: Path, keys: KeySet) -> None:
    write_atomic(file, msgspec.json.encode(keys), mode=0o600)


def install_keys(layout: Layout, keys: KeySet) -> None:
    write_keys(_journal(layout), keys)
    finish_installation(layout)


def finish_installation(layout: Layout) -> None:
    """Complete an installation that was interrupted, if there is one."""
    if not _journal(layout).exists():
        return
    for name, content in read_keys(_journal(layout)).files.items():
        path = (layout.root / name).resolve()
        make_dir(path.parent)
        write_if_changed(path, content)
    _journal(layout).unlink()
    fsync_dir(layout.pki)


def _journal(layout: Layout) -> Path:
    return layout.pki / "installing.json"
