"""Extended attributes (capabilities, ACLs, ``user.*``) as the pax records of GNU tar's ``--xattrs``."""

import errno
import os
from collections.abc import Mapping
from pathlib import Path

from sextant._shared.foundation.reporting import report_warning

_PREFIX = "SCHILY.xattr."


def records_of(path: Path) -> dict[str, str]:
    """Return a file's extended attributes as pax records, warning about any that cannot be encoded."""
    return as_records(read(str(path), str(path)), str(path))


def read(path: str, shown: str) -> dict[bytes, bytes]:
    """Return a file's extended attributes. A warning about one that cannot be read calls the file ``shown``."""
    try:
        names = os.listxattr(path, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    attributes = {}
    for name in names:
        try:
            attributes[os.fsencode(name)] = os.getxattr(path, name, follow_symlinks=False)
        except OSError as error:
            report_warning(f"{shown}: the attribute {name!r} is not saved: {error}")
    return attributes


def as_records(attributes: Mapping[bytes, bytes], shown: str) -> dict[str, str]:
    records = {}
    for name, value in attributes.items():
        try:
            keyword = _PREFIX + name.decode().replace("%", "%25").replace("=", "%3D")
        except UnicodeDecodeError as error:
            report_warning(f"{shown}: the attribute {os.fsdecode(name)!r} is not saved: {error}")
        else:
            # tarfile writes escaped bytes as they are, in every locale
            records[keyword] = value.decode("ascii", "surrogateescape")
    return records


def apply(path: Path, records: Mapping[str, str]) -> None:
    """Set a file's extended attributes from pax records, with a warning for each that cannot be set."""
    for keyword, value in records.items():
        if keyword.startswith(_PREFIX):
            name = keyword.removeprefix(_PREFIX).replace("%3D", "=").replace("%25", "%")
            try:
                os.setxattr(path, _as_stored(name), _as_stored(value), follow_symlinks=False)
            except OSError as error:
                report_warning(f"{path}: the attribute {name!r} is not restored: {error.strerror}")


def _as_stored(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
