"""Recognizes a list of a discovery request that another client has sent before, in whatever order.

Every proxy lists all of its resources, and each in the order of its own hash tables. Sorting such a list costs more
than decoding it. So the sum of its entries' hashes identifies a list. Python's hash is SipHash with a random key, and
no client sees a hash or a sum, so none can construct a list that is taken for another.
"""

import os
import sys
from collections.abc import Callable, Sequence
from typing import Final
from weakref import WeakValueDictionary

_HAS_SECRET_HASH: Final = (
    os.environ.get("PYTHONHASHSEED", "random") in ("", "random")
    and sys.hash_info.algorithm.startswith("siphash")
    and (sys.hash_info.width, sys.hash_info.cutoff) == (64, 0)
)


class Listings[T]:
    """The decoded values of lists, for as long as anything else refers to them. Several threads may use it."""

    def __init__(self) -> None:
        self._values: WeakValueDictionary[tuple[int, int], T] = WeakValueDictionary()

    def decoded(
        self, entries: Sequence[str | bytes], decode: Callable[[], T], is_shared: Callable[[T], bool] | None = None
    ) -> T:
        """Return the value of an earlier list with the same ``entries``, or else that of ``decode``.

        Strings must be ASCII, since a wider one has the hash of the narrow one with the same bytes in memory.
        ``is_shared`` tells whether a new value would be the same for any order of the entries; by default it is.
        """
        if not _HAS_SECRET_HASH:
            return decode()
        key = len(entries), sum(map(hash, entries))  # an empty entry has the hash 0
        if (found := self._values.get(key)) is not None:
            return found
        value = decode()
        if is_shared is None or is_shared(value):
            self._values[key] = value
        return value
