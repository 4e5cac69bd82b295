"""ULIDs, the block names that sort by creation time: 48 bits of milliseconds and 80 random bits."""

import re
import secrets
from typing import Final

_DIGITS: Final = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
ULID: Final = re.compile(f"[{_DIGITS}]{{26}}")


def new_ulid(milliseconds: int) -> str:
    number = (milliseconds & (1 << 48) - 1) << 80 | secrets.randbits(80)
    return "".join(_DIGITS[number >> shift & 31] for shift in range(125, -5, -5))
