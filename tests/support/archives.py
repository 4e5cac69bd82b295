"""Archives as releases without an index wrote them, and a comparable picture of a tree."""

import os
import stat
import tarfile
from pathlib import Path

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
