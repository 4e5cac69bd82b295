"""The settings files that protect a cluster, which a restore does not take back.

Only a data directory without a cluster gets the snapshot's. Encryption stays on, and gains the keys that the saved
objects need. The other settings files are restored, and named, since a system's configuration may restrict it too.
"""

import filecmp
from pathlib import Path

from sextant._cluster.keys.encryption import able_to_read
from sextant._cluster.keys.essentials import ENCRYPTION
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._cluster.snapshots.exchange import Exchange
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config

_RESTRICTING = ("admission.yaml", "audit-policy.yaml", ENCRYPTION, "node/seccomp")
"""A cluster that lacks one of these gets the snapshot's."""
_PERMITTING = (
    "authentication.yaml",
    "confinement.yaml",
    "history.yaml",
    "kubelet.yaml",
    "runtime.toml",
    "telemetry.yaml",
)
"""These can admit users, lift limits or delete the history, so their absence stays too."""
_SETTINGS_SUFFIXES = (".yaml", ".toml", ".d")
_MESH_SETTINGS = "mesh/config.yaml"


def keep(plan: Exchange, layout: Layout, source: Layout) -> list[str]:
    """Return the names of the files that must not be taken from the snapshot. Warn of those that differ there."""
    has_cluster = presence.exists(layout.cluster_file) or holds_store(layout.store)
    kept = [
        name
        for name in (*_RESTRICTING, *_PERMITTING)
        if _is_present(layout.root / name) or (has_cluster and name in _PERMITTING)
    ]
    for name in kept:
        present, saved = layout.root / name, source.root / name
        if _is_unchanged(present, saved):
            continue
        if name == ENCRYPTION:
            _add_saved_keys(plan, present, saved)
        elif presence.exists(saved):
            report_warning(f"{name} protects the cluster, so it is not restored: the snapshot's is {saved}")
        else:
            report_warning(f"{name} protects the cluster, so it stays, although the snapshot has none")
    return kept


def warn_of_replaced(layout: Layout, source: Layout, name: str) -> None:
    """Warn if the restore of the path ``name`` changes or deletes a settings file."""
    name = _MESH_SETTINGS if name == "mesh" else name
    present, saved = layout.root / name, source.root / name
    if name.endswith(_SETTINGS_SUFFIXES) and presence.exists(present) and not _is_unchanged(present, saved):
        change = "is replaced with the snapshot's" if presence.exists(saved) else "is deleted, as the snapshot has none"
        report_warning(f"{name} {change}: if you have restricted something in it since, do so again")


def _is_present(path: Path) -> bool:
    return presence.is_dir(path) or presence.has_settings(path)


def _is_unchanged(present: Path, saved: Path) -> bool:
    if presence.is_dir(present) and presence.is_dir(saved):
        names = {entry.name for folder in (present, saved) for entry in presence.entries(folder)}
        return all(_is_unchanged(present / name, saved / name) for name in names)
    existing = list(filter(presence.exists, (present, saved)))
    return not existing or (existing == [present, saved] and filecmp.cmp(present, saved, shallow=False))


def _add_saved_keys(plan: Exchange, present: Path, saved: Path) -> None:
    try:
        earlier = read_encryption_config(saved) if presence.exists(saved) else None
        extended = able_to_read(read_encryption_config(present), earlier)
    except ConfigError as error:
        raise SnapshotError(f"{error}: to restore the snapshot's encryption instead, move {present} away") from error
    if extended:
        write_atomic(plan.add(ENCRYPTION), extended, mode=0o600)
        report_warning(f"{ENCRYPTION} keeps its keys, and gets the providers that read the snapshot's objects")
