"""The published coverage list names every kind that can be written, and no other."""

import re
from pathlib import Path

from sextant._shared.kube.kinds.kinds import catalog

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "validation.md"


def listed():
    rows = [line.split("|")[1] for line in PAGE.read_text("utf-8").splitlines() if line.startswith("| ")]
    return {name for row in rows for name in re.findall(r"\b[A-Z][A-Za-z]+\b", row)} - {"Kind", "Kubernetes"}


def test_every_kind_is_listed_once():
    assert listed() == {resource.kind for resource in catalog().resources() if resource.persistent}
