"""A supervisor migrates and stamps the data directory that it opens."""

import json

import pytest

from sextant.cluster._stores import open_data_directory
from sextant.cluster.layout import Layout
from sextant.foundation.errors import SextantError


@pytest.fixture
def layout(tmp_path):
    return Layout(tmp_path / "data").create()


def test_a_directory_is_stamped(layout):
    open_data_directory(layout, ())
    assert json.loads((layout.run / "format.json").read_text()) == {"version": 1}


@pytest.mark.parametrize(("stamp", "refusal"), [('{"version": 2, "later": 1}', "format version 2"), ("", "is damaged")])
def test_an_unknown_format_is_refused_and_left_alone(layout, stamp, refusal):
    (layout.run / "format.json").write_text(stamp)
    with pytest.raises(SextantError, match=refusal):
        open_data_directory(layout, ())
    assert {path.name: path.read_text() for path in layout.run.iterdir()} == {"format.json": stamp}
