import pytest

from sextant._systems.collector.expr.language import compile_condition, compile_expression
from sextant._systems.collector.expr.tokens import ExprError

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
        ('attributes.none matches "" or attributes.none contains "" or body endsWith nil', False),
        ('attributes.none not startsWith "h" and attributes.none not in ["h"]', True),
        ("string({k: 1, a: [nil, 1e-7, true]})", "map[a:[<nil> 1e-07 true] k:1]"),
        ('["éa"[2:], "éa"[2], indexOf("éa", "a"), len("éa")]', ["a", 97, 2, 2]),
        (
            "[-7 % 3, string(1 / 0), 9223372036854775807 + 1, 1 < 3 < 2, true in [1],]",
            [-1, "+Inf", -(2**63), False, False],
        ),
        ("attributes.none?.a.b ?? any([1, nil], # > 0)", True),
        ("toJSON([1])", "[\n  1\n]"),
        ('date("2026", "2006", "Asia/Tokyo").Format("Jan 2 05.000 Z07:00 MST")', "Jan 1 00.000 +09:00 JST"),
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
        ('body | lower() | split(" ") | map(#index) | sum() == 3', True),
        ("let a = 2; let b = a + 1; a * b // product", 6),
        ("toBase64(body[:2]) + fromBase64('aGk=') + '\\u00e9'", "RVI=hié"),
        ("if attributes.n > 3 { 'a' } else if attributes.n > 2 { 'b' } else { 'c' }", "b"),
        ("reduce(1..4, #acc * #, 2)", 48),
        ('sortBy(["bb", "a", "ccc"], len(#), "desc")', ["ccc", "bb", "a"]),
        ("[findLastIndex(1..4, # > 2), round(-2.5), uniq(flatten([1, [1, [2]]]))]", [3, -3.0, [1, 2]]),
        ("now().Unix() > 1700000000", True),
        ('(date("2026-03-05") + duration("36h")).Day()', 6),
        ('date("5.3.2026", "2.1.2006", "Asia/Tokyo") - date("2026-03-05") == duration("-9h")', True),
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
        ("attributes.none[0:1]", "cannot slice"),
        ("attributes.none.inner", "cannot fetch inner"),
        ("[1][1]", "out of range"),
        ("body && true", "expected bool"),
        ("body * 2", "mismatched types"),
        ("1..9999999", "memory budget"),
        ("1", "expected bool, but got int"),
        ("'x", "literal not terminated"),
    ],
)
def test_mistakes(text: str, problem: str) -> None:
    with pytest.raises(ExprError) as caught:
        compile_condition(text, tuple(ENTRY))(ENTRY)
    assert problem in str(caught.value)
