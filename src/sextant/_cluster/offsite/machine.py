"""Identifiers of this machine, by which a data directory notices that its disk has been cloned to another.

No single identifier is enough. A clone often keeps ``/etc/machine-id``, only root can read the firmware's UUID, and
network cards come and go.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

ROOT = Path("/")
_FILES = {
    "machine-id": "etc/machine-id",
    "firmware": "sys/class/dmi/id/product_uuid",
    "board": "sys/firmware/devicetree/base/serial-number",
}
_BUILT_IN_ADDRESS = b"0"
"""The ``addr_assign_type`` of a MAC address that is neither random nor set by a program."""


def machine_identifiers() -> dict[str, list[str]]:
    """Return digests of this machine's identifiers, by their kind. A kind that cannot be read is left out."""
    found = {kind: _digests([ROOT / name]) for kind, name in _FILES.items()}
    cards = [device.parent for device in ROOT.glob("sys/class/net/*/device")]
    found["network"] = _digests(
        card / "address" for card in cards if _read(card / "addr_assign_type") == _BUILT_IN_ADDRESS
    )
    return {kind: digests for kind, digests in found.items() if digests}


def is_other_machine(one: Mapping[str, Sequence[str]], other: Mapping[str, Sequence[str]]) -> bool:
    """Whether two results of ``machine_identifiers`` both have some kind, but share no identifier of that kind."""
    return any(set(one[kind]).isdisjoint(other[kind]) for kind in one.keys() & other.keys())


def _digests(files: Iterable[Path]) -> list[str]:
    return sorted(hashlib.sha256(content).hexdigest()[:16] for content in map(_read, files) if content)


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes().strip()
    except OSError:  # this machine has no such identifier, or this user may not read it
        return b""
