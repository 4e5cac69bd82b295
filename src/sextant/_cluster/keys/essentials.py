"""The files without which a cluster would not start as itself. Starts, backups, verifications and restores check them.

A new cluster lacks them too. So each has witnesses: files that are made after it, and prove that it existed. That needs
no record, and holds for the directories and archives of every release. Certificates that a CA can issue again are not
essential. The witnesses of ``encryption.yaml`` are the encrypted objects: see ``encrypted_objects``. Whole directories,
such as the store, are in ``cluster.stores``.
"""

import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._systems.kubernetes.apiserver.pki.witnesses import WITNESSES

ENCRYPTION = "encryption.yaml"
NOT_BACKED_UP = "not-backed-up.yaml"
_ROTATION_JOURNAL = "pki/installing.json"


class Essential(NamedTuple):
    """Files that belong together, by their paths in the data directory. A certificate precedes its key."""

    what: str
    files: tuple[str, ...]
    witnesses: tuple[str, ...]
    system: str = "control-plane"
    """The system that must not be started without the files; "" if the system checks that itself."""
    applies: Callable[[ClusterSettings], bool] = lambda settings: not settings.joined
    is_required: bool = True
    """Whether the loss is an error. If not, defaults take the files' place, with a warning."""
    journals: tuple[str, ...] = (_ROTATION_JOURNAL,)
    """While one of these exists, the files are being written, and the next start completes them."""
    folder_witness: str = ""
    """Proves that the files existed, if their whole folder has gone with the other witnesses."""

    def is_being_written(self, layout: Layout) -> bool:
        return any((layout.root / name).exists() for name in self.journals)

    def has_existed(self, layout: Layout) -> bool:
        if self.folder_witness and not (layout.root / self.files[0]).parent.exists():
            return (layout.root / self.folder_witness).exists()
        return any((layout.root / name).exists() for name in self.witnesses)


def _witnesses(folder: str, stem: str) -> tuple[str, ...]:
    return tuple(f"{folder}/{name}" for name in WITNESSES[stem])


_MESH_CA = ("mesh/ca-cert.pem", "mesh/ca-key.pem")
ESSENTIALS = (
    Essential("the cluster's CA", ("pki/ca.crt", "pki/ca.key"), _witnesses("pki", "ca")),
    Essential("the service accounts' key", ("pki/sa.key",), (*_witnesses("pki", "sa"), "pki/controller-manager.crt")),
    Essential(
        "the front proxy's CA",
        ("pki/front-proxy-ca.crt", "pki/front-proxy-ca.key"),
        _witnesses("pki", "front-proxy-ca"),
    ),
    Essential(
        "etcd's CA",
        ("pki/etcd/ca.crt", "pki/etcd/ca.key"),
        _witnesses("pki/etcd", "ca"),
        applies=lambda settings: settings.ha,
        folder_witness="etcd/data/member/wal",
    ),
    Essential("the mesh's CA", _MESH_CA, _MESH_CA, system="", journals=(_ROTATION_JOURNAL, "mesh/.ca-cert.pending")),
    Essential(
        "the worker's credentials",
        ("pki/ca.crt", "node/kubeconfig"),
        ("kubeconfig",),
        system="",
        applies=lambda settings: bool(settings.joined) and settings.node_number == 1,
    ),
    Essential("the record of revoked keys", ("pki/rotation.json",), ("pki/ca-cross.pem",), is_required=False),
    Essential("the saved flags of 'up'", ("run/cluster.json",), ("outbound.json",), is_required=False),
)
CONSULTED = frozenset(
    {ENCRYPTION, NOT_BACKED_UP, *(name for one in ESSENTIALS for name in (*one.files, *one.witnesses, *one.journals))}
)
"""All files that the checks look at."""


class Loss(NamedTuple):
    """The absence of the file ``name``."""

    name: str
    essential: Essential

    def __str__(self) -> str:
        return f"{self.name} ({self.essential.what})"


def expected(layout: Layout) -> list[Essential]:
    """Return the essentials that this data directory has had."""
    if not layout.pki.exists():
        return []
    settings = load_settings(layout) or ClusterSettings()
    witnessed = (one for one in ESSENTIALS if one.has_existed(layout))
    return [one for one in witnessed if one.applies(settings) and not one.is_being_written(layout)]


def losses(layout: Layout) -> list[Loss]:
    return [Loss(name, one) for one in expected(layout) for name in one.files if not (layout.root / name).exists()]


def describe(layout: Layout, loss: Loss) -> str:
    path = layout.root / loss.name
    text = f"{path} ({loss.essential.what}) is missing"
    if path.is_symlink():
        text += f": it is a link to {os.path.realpath(path)}"
    if not loss.essential.is_required:
        return text
    if not can_be_replaced(loss):
        return f"{text}. Put it back, or join again"
    command = to_type("start-afresh", str(path), layout=layout)
    return f"{text}. Put it back from a backup or another control plane; for a new key, run '{command}'"


def can_be_replaced(loss: Loss) -> bool:
    """Whether a start can make a new key in place of the lost one. A worker cannot."""
    return loss.essential.is_required and not loss.essential.files[-1].endswith("kubeconfig")


def set_aside(layout: Layout, essential: Essential) -> Path:
    """Move what is left of a key into a new directory, and return that. The next start makes a new key."""
    folder = (layout.root / essential.files[0]).parent
    if not folder.exists():
        folder.unlink(missing_ok=True)
        folder.mkdir(0o700)
    aside = Path(tempfile.mkdtemp(dir=folder, prefix="given-up-"))
    for path in map(layout.root.joinpath, (*essential.files, *essential.witnesses)):
        if path.exists():
            path.rename(aside / path.name)
        else:
            path.unlink(missing_ok=True)  # a link that leads nowhere
    fsync_dir(aside)
    fsync_dir(folder)
    return aside
