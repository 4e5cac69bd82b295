"""What holds for any text and any expression."""

import random
import string

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from opentelemetry.proto.logs.v1.logs_pb2 import ResourceLogs

from sextant._systems.collector.ottl.context import Context
from sextant._systems.collector.ottl.errors import EvalError, ParseError
from sextant._systems.collector.ottl.functions.hashes import xxh3_64, xxh3_128
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.values import Map, Slice, get_value, raw, set_value
from sextant._systems.collector.wireplan.compiler import UnplannedError
from tests.support.ottl_engines import evaluate, matches, parser, results_of

pytestmark = pytest.mark.slow

ENVIRONMENT = Environment(now=lambda: 0, random=bytes)
WORDS = [
    *("set", "Concat", "IsMatch", "attributes", "body", "log", "where", "and", "or", "not", "nil", "true", "x", "_"),
    *("(", ")", "[", "]", "{", "}", ",", ".", ":", "=", "==", "!=", "=>", "<", "+", "-", "*", "/"),
    *('"a"', '"', "\\", "1", "2.5", "0xff", "0x", "é", "\n", " "),
]


def context() -> Context:
    resource = ResourceLogs()
    scope = resource.scope_logs.add()
    made = Context(resource, scope)
    made.log = scope.log_records.add()
    return made


def outcome(text: str) -> str:
    """What becomes of a text: nothing else may."""
    try:
        results_of(context(), [parser(ENVIRONMENT).statement(text).execute])
    except UnplannedError:
        return "falls back"
    except ParseError as error:
        return f"refused at {error}"
    except EvalError as error:
        return f"failed: {error}"
    return "done"


@pytest.mark.long(but_every=2)
def test_any_sequence_of_words_is_a_statement_or_a_parse_error() -> None:
    choose = random.Random(20)
    found = []
    for _ in range(5_000):
        text = "".join(choose.choices(WORDS, k=choose.randint(1, 14)))
        found.append(outcome(f'set(attributes["a"], {text})' if choose.random() < 0.5 else text))
    assert all(one[len("refused at ")].isdecimal() for one in found if one.startswith("refused"))
    assert found.count("done") > 10


def expression(choose: random.Random, depth: int) -> str:
    if depth == 0 or choose.random() < 0.2:
        return str(choose.randint(-9, 9))
    left, right = expression(choose, depth - 1), expression(choose, depth - 1)
    return (
        f"({left} {choose.choice('+-*')} {right})"
        if choose.random() < 0.6
        else f"{left} {choose.choice('+-*')} {right}"
    )


def test_arithmetic_is_that_of_python() -> None:
    choose = random.Random(21)
    for _ in range(300):
        text = expression(choose, 5)
        assert evaluate(context(), text, ENVIRONMENT) == eval(text), text


def logic(choose: random.Random, depth: int) -> str:
    if depth == 0 or choose.random() < 0.2:
        return f"{choose.randint(0, 3)} {choose.choice(['<', '==', '!=', '>='])} {choose.randint(0, 3)}"
    inner = [logic(choose, depth - 1) for _ in range(choose.randint(1, 3))]
    joined = f" {choose.choice(['and', 'or'])} ".join(inner)
    return choose.choice(["({})", "not ({})", "{}"]).format(joined)


def test_logic_is_that_of_python() -> None:
    choose = random.Random(22)
    for _ in range(300):
        text = logic(choose, 4)
        assert matches(context(), text, ENVIRONMENT) == eval(text), text


VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(1 << 63), (1 << 63) - 1)
    | st.floats(allow_nan=False)
    | st.text(st.characters(codec="utf-8"))
    | st.binary(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(string.ascii_letters), inner, max_size=4),
    max_leaves=12,
)


@settings(derandomize=True, max_examples=60, deadline=None)
@given(VALUES)
def test_values_come_back_as_they_went_in(value: object) -> None:
    log = context().log
    set_value(log.body, value)
    found = get_value(log.body)
    assert (raw(found) if isinstance(found, Map | Slice) else found) == value


def test_xxh3_of_all_lengths() -> None:
    """The digests of the digests of 0 to 1100 bytes, as zeebo/xxh3 has them."""
    data = bytes((i * 7 + i // 3) & 255 for i in range(1_101))
    total = b"".join(
        xxh3_64(data[:n]).to_bytes(8, "big") + xxh3_128(data[:n]).to_bytes(16, "big") for n in range(1_101)
    )
    assert f"{xxh3_64(total):016x}" == "445dbbef0c2b9cf2"
