"""Carrying the record of removed nodes into a restored store, so that their certificates stay revoked."""

from pathlib import Path

import orjson

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import stored_nodes
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import removed_nodes
from sextant._systems.etcd.recovery import Booted
from sextant._systems.kubernetes.apiserver.persistence.ciphers import Cipher, read_encryption_config
from sextant._systems.kubernetes.apiserver.persistence.keys import object_key, resource_prefix

KEY = object_key(resource_prefix("", "configmaps", built_in=True), removed_nodes.NAMESPACE, removed_nodes.CONFIG_MAP)


def carry_removals(present: Booted, layout: Layout, saved: Booted, source: Layout) -> None:
    """Add the removals in the store of ``layout`` to that of the snapshot ``source``, in memory.

    The snapshot's own nodes are exempt: they come back with their saved certificates.

    Raises:
        SextantError: a record is encrypted, and the ``encryption.yaml`` beside its store does not open it.

    """
    latest = _read_record(present, layout.root)
    if latest is None:
        return
    earlier = _read_record(saved, source.root)
    own = {(load_settings(source) or ClusterSettings()).node_name, *(node.name for node in stored_nodes(source))}
    epochs = removed_nodes.recorded_epochs(earlier)
    for name, epoch in removed_nodes.recorded_epochs(latest).items():
        if name not in own:
            epochs[name] = max(epoch, epochs.get(name, 0))
    record = {**(earlier or latest), "data": {name: str(epoch) for name, epoch in sorted(epochs.items())}}
    value = orjson.dumps(record)
    if ciphers := _ciphers(source.root):
        value = ciphers[0].prefix + ciphers[0].seal(value, KEY)
    saved[0].current[KEY] = present[0].current[KEY]._replace(value=value)


def _ciphers(root: Path) -> list[Cipher]:
    file = root / "encryption.yaml"
    return read_encryption_config(file).ciphers_of("", "configmaps") if presence.has_settings(file) else []


def _read_record(store: Booted, root: Path) -> JSONObject | None:
    pair = store[0].current.get(KEY)
    if pair is None:
        return None
    record: JSONObject = orjson.loads(pair.value if pair.value.startswith(b"{") else _decrypted(pair.value, root))
    return record


def _decrypted(value: bytes, root: Path) -> bytes:
    for cipher in _ciphers(root):
        if value.startswith(cipher.prefix) and (plain := cipher.open(value.removeprefix(cipher.prefix), KEY)):
            return plain
    raise BackupError(f"no key in {root / 'encryption.yaml'} opens the record of removed nodes")
