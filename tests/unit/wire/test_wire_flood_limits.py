"""The flood limits of an HTTP/2 connection."""

import pytest

from sextant._shared.wire.http.h2.flood_limits import FloodGuard
from sextant._shared.wire.http.h2.frames import ConnectionFailure
from sextant._shared.wire.limits import H2Limits


def test_a_peer_that_was_idle_may_reset_one_burst_of_streams():
    limits = H2Limits()
    guard = FloodGuard(limits)
    guard.reset(0.0)
    for _ in range(limits.reset_burst):
        guard.reset(3600.0)
    with pytest.raises(ConnectionFailure, match="opened only to be reset"):
        guard.reset(3600.0)
