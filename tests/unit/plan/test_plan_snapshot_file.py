"""The snapshot file: its documented form, and what is refused."""

import gzip
from pathlib import Path

import orjson
import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from sextant._shared.foundation.platform.files import is_private
from sextant._tools.plan import snapshot_file
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.snapshot_file import load, save

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[3] / "docs/format/simulation.md").read_bytes()
EXAMPLE = PAGE.partition(b"```json")[2].partition(b"```")[0]
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 2**60) | st.text(max_size=3),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=3,
)


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    return tmp_path_factory.mktemp("snapshot") / "file"


def places(value):
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield value, key
            yield from places(value[key])


@st.composite
def altered(draw):
    if draw(st.booleans()):
        content = draw(st.sampled_from([EXAMPLE, gzip.compress(EXAMPLE, mtime=0)]))
        at = draw(st.integers(0, len(content)))
        return content[:at] + draw(st.binary(max_size=2)) + content[at + draw(st.sampled_from([0, 1, 9999])) :]
    document = orjson.loads(EXAMPLE)
    found = list(places(document))
    parent, key = found[draw(st.integers(0, len(found) - 1))]
    parent[key] = draw(VALUES)
    return orjson.dumps(document)


@seed(1)
@settings(max_examples=300, deadline=None)
@given(altered())
def test_any_file_is_refused_or_survives_a_round_trip(path, content):
    path.write_bytes(content)
    try:
        snapshot = load(path)
    except PlanError:
        return
    save(snapshot, path)
    assert load(path) == snapshot


def test_the_documented_form_is_written_for_the_owner_alone(path):
    path.write_bytes(EXAMPLE)
    path.chmod(0o644)
    save(load(path), path)
    assert orjson.loads(gzip.decompress(path.read_bytes())) == orjson.loads(EXAMPLE)
    assert is_private(path)
    for target in (path.parent, path / "below"):
        with pytest.raises(PlanError, match="cannot write"):
            save(load(path), target)
        with pytest.raises(PlanError, match="cannot read"):
            load(target)


def test_refusals_name_their_cause(path, monkeypatch):
    monkeypatch.setattr(snapshot_file, "MAX_BYTES", 5000)
    for content, said in [
        (b"", "not a snapshot"),
        (b"kind: Pod", "not a snapshot"),
        (b'{"apiVersion": "v1", "kind": "List"}', "not a snapshot"),
        (b'{"apiVersion": "plan.sextant.dev/v2", "kind": "Snapshot"}', "upgrade Sextant"),
        (EXAMPLE[:200], "damaged"),
        (gzip.compress(EXAMPLE)[:-3], "damaged"),
        (EXAMPLE.replace(b'"name"', b'"other"'), "damaged"),
        (gzip.compress(bytes(6000)), "holds more than"),
    ]:
        path.write_bytes(content)
        with pytest.raises(PlanError, match=said):
            load(path)
