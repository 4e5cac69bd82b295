"""Generated blocks replace what is between their marks, and nothing else."""

import sys
from types import SimpleNamespace

import pytest

from scripts.manual.doc_blocks import filled, names, table

START, END = "<!-- generated: sample.keys -->", "<!-- end generated -->"


@pytest.fixture(autouse=True)
def sample(monkeypatch):
    module = SimpleNamespace(keys=lambda: table(["Keys"], [[names(["a|b", "c"])]]))
    monkeypatch.setitem(sys.modules, "scripts.manual.doc_blocks.sample", module)


def test_each_block_is_replaced():
    block = f"{START}\n\n| Keys |\n| --- |\n| `a\\|b`, `c` |\n\n{END}"
    assert filled(f"{START}\n{END}\ntyped\n{START}\nold\n{END}\n") == f"{block}\ntyped\n{block}\n"


def test_a_missing_end_mark_does_not_swallow_typed_text():
    with pytest.raises(ValueError, match="no end mark"):
        filled(f"{START}\ntyped\n{START}\n{END}\n")
