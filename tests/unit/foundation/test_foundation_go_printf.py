"""Go's ``Sprintf`` gives the same text in alert templates and in OTTL."""

import pytest

from sextant._shared.promlib.templates import printf
from sextant._systems.collector.ottl.functions import sprintf


@pytest.mark.parametrize("language", [printf, sprintf], ids=["templates", "ottl"])
@pytest.mark.parametrize(
    ("template", "value", "expected"),
    [
        ("%+q", 65, "'A'"),
        ("% c", 65, "A"),
        ("%+d", 65, "+65"),
        ("%+v", 65, "65"),
        ("%+d", 1.5, "%!d(float64=+1.5)"),
        ("%q", ["a", "b"], '["a" "b"]'),
        ("%02x", [1, [255]], "[01 [ff]]"),
        ("%q", {"b": "2", "a": "1"}, 'map["a":"1" "b":"2"]'),
        ("%s", ["a", "b"], "[a b]"),
    ],
)
def test_verbs_and_flags(language, template, value, expected):
    assert language.sprintf(template, [value]) == expected
