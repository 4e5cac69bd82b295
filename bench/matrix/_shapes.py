"""The shape of a row's inputs, which it draws from the seed and its own name."""

import hashlib
import os
import random
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple

SEED = int(os.environ.get("SEXTANT_BENCH_SEED", "0"))
_SHAPES_OF_SHARED_DATA = 4
_LISTS = {"short": (0.5, 0), "usual": (1.0, 2), "long": (2.0, 6)}
"""The factor for the lengths of lists, and how many optional entries a list has."""
_VALUE_LENGTHS = (12, 24, 60)
_FIRST_IPV4, _FIRST_IPV6 = IPv4Address("10.64.0.0"), IPv6Address("2001:db8:4:7:a1b2:c3d4::")
_BLOCKS = 1 << 14


class Shape(NamedTuple):
    """What varies between inputs of one kind. Distinct objects also differ by ``step``, where a row sets it."""

    is_ipv6: bool = False
    is_distinct: bool = False
    has_owners: bool = False
    lists: str = "usual"
    value_length: int = 24
    step: int = 0

    def __str__(self) -> str:
        traits = (
            "IPv6" if self.is_ipv6 else "IPv4",
            "distinct objects" if self.is_distinct else "equal objects",
            "owners" if self.has_owners else "no owners",
            f"{self.lists} lists",
            f"values of {self.value_length} characters",
        )
        return ", ".join(traits)

    def at(self, step: int) -> Shape:
        return self._replace(step=step) if self.is_distinct else self

    def count(self, usual: int) -> int:
        """Return the length of a list that usually has ``usual`` entries."""
        return max(round(usual * _LISTS[self.lists][0]), 1)

    @property
    def extras(self) -> range:
        """The numbers of a list's optional entries, such as further labels."""
        return range(_LISTS[self.lists][1])

    def text(self, start: str, holder: object = "") -> str:
        """Return a value that is valid for a label. It depends on its ``holder`` only if objects are distinct."""
        digest = hashlib.sha256(f"{start}/{holder if self.is_distinct else ''}/{self.step}".encode()).hexdigest()
        return f"{start}-{digest[: max(self.value_length - len(start) - 1, 6)]}"

    def address(self, number: int) -> str:
        return self._address(1 + number + self.step % 64 * (1 << 16))

    def block(self, number: int, part: int | None = None) -> str:
        """Return a CIDR block of 256 addresses, or one of its 16 parts."""
        first = (number + self.step * 1000) % _BLOCKS * 256 + (part or 0) * 16
        host_bits = 8 if part is None else 4
        return f"{self._address(first)}/{(128 if self.is_ipv6 else 32) - host_bits}"

    def _address(self, offset: int) -> str:
        return str(_FIRST_IPV6 + offset if self.is_ipv6 else _FIRST_IPV4 + offset)


def drawn(row: str, shared_data: str = "", seed: int = SEED) -> Shape:
    """Return a row's shape. Rows with the same ``shared_data`` draw among a few shapes, since each must be loaded."""
    chance = random.Random(f"{seed}/{row}")
    if shared_data:
        chance = random.Random(f"{seed}/{shared_data}/{chance.randrange(_SHAPES_OF_SHARED_DATA)}")
    return Shape(
        is_ipv6=chance.random() < 0.5,
        is_distinct=chance.random() < 0.5,
        has_owners=chance.random() < 0.5,
        lists=chance.choice(list(_LISTS)),
        value_length=chance.choice(_VALUE_LENGTHS),
    )
