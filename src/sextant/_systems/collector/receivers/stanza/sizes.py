"""Byte sizes in configuration files, such as ``16kb``, ``1MiB`` or ``1000``."""

import re
from typing import Final

_FORM: Final = re.compile(r"(\d+(?:\.\d+)?)\s*([a-z]*)", re.IGNORECASE)
_UNITS: Final = {
    "": 1,
    "b": 1,
    **{f"{prefix}b": 1000**power for power, prefix in enumerate("kmgt", 1)},
    **{f"{prefix}ib": 1024**power for power, prefix in enumerate("kmgt", 1)},
}


class ByteSize(int):
    """A size in bytes."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> ByteSize:
        """Parse a byte size such as ``16kb``, ``1MiB`` or ``1000``.

        Raises:
            ValueError: the input is invalid.

        """
        found = _FORM.fullmatch(str(text).strip())
        if found is None or found[2].lower() not in _UNITS:
            raise ValueError(f"invalid byte size '{text}'")
        return cls(int(float(found[1]) * _UNITS[found[2].lower()]))
