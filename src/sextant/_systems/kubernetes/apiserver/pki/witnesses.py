"""Telling a key that was lost from one that has not been made yet."""

from pathlib import Path
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence

WITNESSES: Final = {
    "ca": ("admin.crt", "apiserver.crt", "member.crt"),
    "front-proxy-ca": ("front-proxy-client.crt",),
    "sa": ("sa.pub",),
}
"""By the stem of a key's file, the files beside it that are made with the key, and so prove that it existed."""


def require_unused(missing: Path) -> None:
    """Raise if the absent key or CA certificate ``missing`` has been in use. A new one would cut off every client."""
    for witness in map(missing.with_name, WITNESSES[missing.stem]):
        if presence.exists(witness):
            raise SextantError(f"{missing} is missing, although {witness.name} was made with it: put it back")
