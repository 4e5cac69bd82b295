"""The outline of a service that is read from the ConfigMap of its settings."""

import json

import pytest

from sextant.api._facades import Port
from sextant.controllers._facades.outlines import inferred_outline


@pytest.mark.parametrize("extra", [{"name": "{web}"}, {"name": '}"{'}, {"x-note": {"by": "me"}}])
def test_the_whole_ports_are_read_wherever_the_text_is_cut_off(extra):
    entries = [{"target": number, "published": "8080", "protocol": "tcp", **extra} for number in (80, 81)]
    first, second = (json.dumps(entry, separators=(",", ":")) for entry in entries)
    text = f"[{first},{second}]"
    for length in range(len(text) + 1):
        count = (length >= len(f"[{first}")) + (length >= len(text) - 1)
        outline = inferred_outline({"data": {"image": "app", "ports": text[:length]}})
        assert list(outline.ports) == [Port(8080, 80, "tcp"), Port(8080, 81, "tcp")][:count]
