"""The reference page is complete."""

import re
from pathlib import Path

from sextant._systems.collector.ottl.functions.standard import functions_for

PAGE = Path(__file__).resolve().parents[4] / "docs" / "reference" / "ottl.md"


def test_every_function_is_on_the_page_with_its_parameters() -> None:
    told = dict(re.findall(r"`(\w+)\(([^)`]*)\)", PAGE.read_text()))
    for name, function in functions_for("span").items():
        names = [f"[{one.name}]" if one.is_optional else one.name for one in function.parameters]
        assert told.get(name) in {", ".join(names), "…"}, name
