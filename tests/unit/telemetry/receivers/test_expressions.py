import pytest

from sextant.telemetry.expr.language import compile_condition, compile_expression
from sextant.telemetry.expr.tokens import ExprError

ENTRY = {"body": "ERROR: no disk", "attributes": {"level": "warn", "n": 3, "a b": [1, 2, 3]}, "env": {"X": "y"}.get}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('body matches "^ERROR" and attributes.level != "debug"', True),
        ('body not matches "^ERROR"', False),
        ('not (body startsWith "ERR") or attributes["n"] >= 3', True),
        ("attributes.none?.inner == nil", True),
        ('attributes["a b"][-1] + 2 * 3', 9),
        ("2 ** 3 ** 2", 512),
        ("7 / 2", 3.5),
        ('attributes.level in ["warn", "error"] ? "bad" : "good"', "bad"),
        ('attributes.none ?? "x"', "x"),
        ('len(filter(attributes["a b"], {# > 1}))', 2),
        ('all(attributes["a b"], # < 4) && none([1], # == 2)', True),
        ('upper(body[0:3]) + "!"', "ERR!"),
        ('env("X")', "y"),
        ('{"a": 1, b: [2]}', {"a": 1, "b": [2]}),
        ("'it\\'s'", "it's"),
        ("1..3", [1, 2, 3]),
        ("-attributes.n", -3),
    ],
)
def test_values(text: str, expected: object) -> None:
    assert compile_expression(text, tuple(ENTRY))(ENTRY) == expected


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("body ==", "unexpected end, expected a value"),
        ("bdy == 1", "unknown name bdy"),
        ("(" * 80 + "1" + ")" * 80, "nested deeper than 60 levels"),
        ('body matches "("', "error parsing regexp"),
        ("body + 1", "mismatched types str and int"),
        ("1", "expected bool, but got int"),
        ("'x", "literal not terminated"),
    ],
)
def test_mistakes(text: str, problem: str) -> None:
    with pytest.raises(ExprError) as caught:
        compile_condition(text, tuple(ENTRY))(ENTRY)
    assert problem in str(caught.value)
