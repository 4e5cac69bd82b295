"""Archives as releases without an index wrote them, and a comparable picture of a tree."""

import io
import os
import stat
import tarfile
from collections.abc import Callable
from pathlib import Path

from sextant._cluster.capture.index import IndexedTar
from sextant._cluster.capture.tar_trees import add_tree

ENCRYPTION = f"""
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{{resources: [secrets], providers: [aesgcm: {{keys: [{{name: first, secret: {"A" * 32}}}]}}]}}]
"""


def write_earlier_archive(root: Path, archive: Path, *names: str) -> Path:
    with tarfile.open(archive, "w", pax_headers={"comment": str(root)}) as tar:
        for name in ("store", *names):
            tar.add(root / name, name)
    return archive


def archived(top: Path, name: str, before_each: Callable[[str], None] = lambda _name: None) -> tarfile.TarFile:
    """Archive a tree as a stopped cluster's backup does, and call ``before_each`` with each member's name."""
    data = io.BytesIO()
    tar = IndexedTar(data.write)
    add_tree(tar, top, name, lambda found: before_each(found.name))
    tar.finish()
    return tarfile.open(fileobj=io.BytesIO(data.getvalue()))


def picture(top: Path) -> dict[str, tuple[object, ...]]:
    """Return everything that a backup keeps of each entry below ``top``."""
    found = {}
    for path in top.rglob("*"):
        status = path.lstat()
        content: object = None
        if path.is_symlink():
            content = path.readlink()
        elif stat.S_ISREG(status.st_mode):
            content = (path.read_bytes(), status.st_nlink, sorted(os.listxattr(path)))
        found[str(path.relative_to(top))] = (status.st_mode, status.st_uid, int(status.st_mtime), content)
    return found
