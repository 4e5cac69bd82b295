"""The cache of renderings."""

import os
import sys

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._tools.plan.gitops import cache
from sextant._tools.plan.gitops.cache import RenderingCache


def opened(folder, warn=pytest.fail):
    return RenderingCache(folder, SystemClock(), warn)


def entries(folder):
    return list((folder / "renderings-v1").iterdir())


def test_an_entry_is_private_and_needs_its_inputs(tmp_path):
    opened(tmp_path).put("some-inputs", b"password: hunter2")
    [entry] = entries(tmp_path)
    assert b"hunter2" not in entry.read_bytes()
    assert sys.platform == "win32" or (entry.stat().st_mode & 0o777, entry.parent.stat().st_mode & 0o777) == (
        0o600,
        0o700,
    )
    assert [opened(tmp_path).get(key) for key in ("some-inputs", "others", entry.name)] == [
        b"password: hunter2",
        None,
        None,
    ]


@pytest.mark.parametrize("damage", [lambda _data: b"", lambda data: data[:-1], lambda data: data[::-1]])
def test_a_damaged_entry_is_absent_until_it_is_replaced(tmp_path, damage):
    store = opened(tmp_path)
    store.put("a", b"text")
    [entry] = entries(tmp_path)
    entry.write_bytes(damage(entry.read_bytes()))
    assert store.get("a") is None
    opened(tmp_path).put("a", b"again")
    assert (store.get("a"), entries(tmp_path)) == (b"again", [entry])


def test_age_and_size_are_bounded(tmp_path, monkeypatch):
    monkeypatch.setattr(cache, "MAX_BYTES", 300)
    now = SystemClock().now()
    for key, age in (("expired", cache.MAX_AGE_SECONDS + 9), ("oldest", 30), ("older", 20), ("new", 10)):
        store = opened(tmp_path)
        store.put(key, bytes(100))
        os.utime(store._entry(key)[0], (now, now - age))
    assert store.get("expired") is None
    store.put("huge", bytes(300))
    store.trim()
    assert [key for key in ("oldest", "older", "new", "huge") if store.get(key)] == ["older", "new"]
    assert len(entries(tmp_path)) == 2


def test_a_folder_that_cannot_be_written_is_named_once(tmp_path):
    (tmp_path / "file").touch()
    warnings = []
    store = opened(tmp_path / "file", warnings.append)
    store.put("a", b"text")
    store.put("b", b"text")
    store.trim()
    assert (len(warnings), store.get("a")) == (1, None)
