"""What garbage collection keeps, by the rules of containerd's core/metadata/gc.go."""

import pytest

from sextant._systems.containers.runtime.containerd.collector import _mark
from sextant._systems.containers.runtime.containerd.storage import GC, Resource

NOW = 2e9
BLOB = Resource("content", "blob")
LEASE = Resource("lease", "lease")


def labelled(labels, **fields):
    return {"labels": {GC + name: value for name, value in labels.items()}, **fields}


@pytest.mark.parametrize(("label", "is_kept"), [("root", True), ("root.mine", True), ("other", False)])
def test_a_root_label_may_have_a_suffix(label, is_kept):
    assert (BLOB in _mark({BLOB: labelled({label: "1"})}, [], NOW)) == is_kept


@pytest.mark.parametrize(
    ("time", "is_kept"),
    [("2001-01-01", True), ("2001-01-01T00:00:00", True), ("2001-01-01T00:00:00.123456789+01:00", False)],
)
def test_only_an_rfc_3339_time_expires(time, is_kept):
    assert (LEASE in _mark({LEASE: labelled({"expire": time}, resources=[])}, [], NOW)) == is_kept


def test_a_back_reference_holds_before_its_leased_parent_is_written():
    child = {BLOB: labelled({"bref.content": "parent"})}
    assert BLOB not in _mark(child, [], NOW)
    assert BLOB in _mark({**child, LEASE: labelled({}, resources=[["content", "parent"]])}, [], NOW)


def test_an_ingest_holds_the_blob_that_it_expects():
    ingest = {"isLeased": False, "startedAt": {"seconds": NOW}, "expected": BLOB.key}
    assert BLOB in _mark({BLOB: labelled({}), Resource("ingest", "ref"): ingest}, [], NOW)


def test_a_conditional_reference_holds():
    snapshot = Resource("snapshot", "overlayfs/layer")
    records = {BLOB: labelled({"cond.snapshot.overlayfs": "usedat<2h|layer"}), snapshot: labelled({})}
    assert snapshot in _mark(records, [BLOB], NOW)
