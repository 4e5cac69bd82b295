"""Connection counts and what the defaults come from."""

from sextant._shared.foundation.platform.limits import open_files
from sextant._shared.wire.http.state import ConnectionLimiter
from sextant._shared.wire.limits import Limits, raise_open_files


def test_connections_are_counted_per_peer_and_in_all():
    admission = ConnectionLimiter(Limits(connections=4, connections_per_peer=2))
    first, second = admission.admit("10.0.0.1"), admission.admit("10.0.0.1")
    assert first is not None
    assert second is not None
    assert admission.admit("10.0.0.1") is None
    first()
    assert admission.admit("10.0.0.1") is not None
    assert admission.admit("10.0.0.2") is not None
    uncounted = admission.admit("")
    assert uncounted is not None
    assert admission.admit("") is None
    assert admission.admit("10.0.0.3") is None
    uncounted()
    assert admission.admit("10.0.0.3") is not None


def test_unbounded_connections_leave_files_for_other_uses():
    assert Limits(connections=7).max_connections() == 7
    assert Limits().max_connections() == max(open_files() - 256, open_files() // 2)


def test_open_files_are_never_lowered():
    before = open_files()
    assert raise_open_files(16) == before
