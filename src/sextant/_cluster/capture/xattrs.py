"""Reading and restoring extended attributes: capabilities, ACLs and ``user.*``."""

import errno
import os
from collections.abc import Mapping

from sextant._shared.foundation.reporting import report_warning


def read(place: int | str, shown: str) -> dict[str, bytes]:
    """Return the attributes of an open file or a path. A warning about an unreadable one calls the file ``shown``."""
    is_open = isinstance(place, int)
    try:
        names = os.listxattr(place, follow_symlinks=is_open)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    attributes = {}
    for name in names:
        try:
            attributes[name] = os.getxattr(place, name, follow_symlinks=is_open)
        except OSError as error:
            report_warning(f"{shown}: the attribute {name!r} is not saved: {error}")
    return attributes


def restore(place: int | str, archived: Mapping[str, bytes], shown: str) -> None:
    """Set attributes whose names are escaped as by GNU tar's ``--xattrs``, with a warning for each that is refused."""
    for escaped, value in archived.items():
        name = escaped.replace("%3D", "=").replace("%25", "%")
        try:
            os.setxattr(place, name, value, follow_symlinks=isinstance(place, int))
        except OSError as error:
            report_warning(f"{shown}: the attribute {name!r} is not restored: {error.strerror}")
