"""The consistent hash ring that assigns routing keys to backends."""

import zlib
from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

_POSITIONS: Final = 36000
_WEIGHT: Final = 100


class Ring:
    """Consistent hashing: when a back end comes or goes, only its own share of the keys moves."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        owners: dict[int, str] = {}
        for endpoint in sorted(endpoints):
            for number in range(_WEIGHT):
                owners.setdefault(zlib.crc32(endpoint.encode() + bytes([number])) % _POSITIONS, endpoint)
        self._places = sorted(owners)
        self._owners = [owners[place] for place in self._places]
        self.endpoints = frozenset(endpoints)

    def endpoint_for(self, key: bytes) -> str:
        """Return the endpoint of the backend that the hash ring assigns to a routing key."""
        place = bisect_left(self._places, zlib.crc32(key) % _POSITIONS)
        return self._owners[place % len(self._owners)]
