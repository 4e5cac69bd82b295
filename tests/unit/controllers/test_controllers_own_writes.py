"""A controller remembers a write only until its cache has seen it."""

from types import SimpleNamespace

from sextant._systems.kubernetes.controllers.own_writes import OwnWrites


def test_writes_for_keys_that_are_never_asked_for_again_are_dropped():
    cache = SimpleNamespace(resource_version="")
    writes = OwnWrites(cache)
    for version in range(2, 100):
        cache.resource_version = str(version - 2)
        writes.record(f"deleted-{version}", {"metadata": {"resourceVersion": str(version)}})
    assert list(writes._versions) == ["deleted-98", "deleted-99"]
    assert writes.is_behind("deleted-98")
    assert not writes.is_behind("deleted-97")
