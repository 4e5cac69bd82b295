"""Evaluations that cannot end within their budget end early, and no others."""

import random

import pytest

from sextant._shared.kube.apimachinery.cel import Budget, CostLimitError, EvaluationError, compile_expression
from sextant._shared.kube.apimachinery.cel.evaluation import AFTER_SLICE, PER_CALL
from sextant._shared.kube.apimachinery.cel.types import DYN
from sextant._shared.kube.apimachinery.cel.values import Lazy

MANY = list(range(1000))
BOMB = "o.l.all(a, o.l.all(b, a + b >= 0))"
LITERALS = "[0,1,2,3,4,5,6,7,8,9].all(x, " * 9 + "true" + ")" * 9


def briefly(source, *, must_hold=False):
    """The value, within five slices."""
    slices = []

    def count():
        slices.append(1)
        assert len(slices) <= 5

    lazy = Lazy({"l": lambda: MANY, "unused": lambda: pytest.fail("evaluated without need")})
    token = AFTER_SLICE.set(count)
    try:
        return compile_expression(source, {"o": DYN}).evaluate({"o": lazy}, must_hold=must_hold)
    finally:
        AFTER_SLICE.reset(token)


@pytest.mark.parametrize(
    ("source", "must_hold"),
    [
        (LITERALS, False),
        ("o.l.map(a, o.l.map(b, a + b)).size() > 0", False),
        ("o.l.filter(a, o.l.exists_one(b, o.l.exists_one(c, a == b + c))) == []", False),
        (BOMB, True),
        (f"!has(o.l) || {BOMB}", True),
        (f"has(o.l) ? {BOMB} : o.unused", True),
        ("cel.bind(l, o.l, !l.exists(a, l.exists(b, a + b < 0)))", True),
    ],
)
def test_a_bomb_ends_early(source, must_hold):
    with pytest.raises(CostLimitError):
        briefly(source, must_hold=must_hold)


def test_what_is_cut_short_keeps_its_value():
    assert briefly(f"false ? {LITERALS} : true") is True
    assert briefly("o.l.all(a, o.l.all(b, a < 2))") is False
    assert briefly("o.l.all(a, o.l.all(b, b < 2))", must_hold=True) is False
    assert briefly("o.l.exists(a, o.l.exists(b, a == 2))", must_hold=True) is True
    assert briefly(f"o.l.all(a, a + a + a >= 0 || {BOMB})", must_hold=True) is True
    assert briefly("optional.of(1).orValue(1 / 0)") == 1


def condition(rng, depth):
    """Names are few, so that macros hide variables."""
    if not depth:
        return rng.choice(["true", "false", "dyn(a) > 1", "dyn(a) == b", "size(dyn(l)) > 2", "1 / dyn(b) > 0"])
    x, y, z = (f"({condition(rng, rng.randrange(depth))})" for _ in range(3))
    over, name = rng.choice(["dyn(l)", "m", "[]", "m.map(a, a)", "m.filter(a, a > 1)"]), rng.choice("aabbl")
    forms = [f"{over}.{macro}({name}, {x})" for macro in ("all", "exists", "exists_one")]
    forms += [f"({x} {operator} {y})" for operator in ("&&", "||", "==")]
    forms += [f"!({x})", f"({x} ? {y} : {z})", f"cel.bind({name}, {over}, {x})", f"optional.of({x}).orValue({y})"]
    return rng.choice([*forms, f"{over}.map({name}, {x}, {y}).size() > 1"])


@pytest.mark.slow
def test_a_budget_that_just_suffices_is_never_cut_short(monkeypatch):
    monkeypatch.setattr("sextant._shared.kube.apimachinery.cel.SLICE", 0)
    monkeypatch.setattr("sextant._shared.kube.apimachinery.cel.evaluation.SLICE", 0)
    rng, variables, compared = random.Random(1), {"a": 2, "b": 0, "l": [0, 1, 2], "m": [3, 2, 1, 0]}, 0
    for _ in range(300):
        program, budget = compile_expression(condition(rng, 5), dict.fromkeys(variables, DYN)), Budget()
        try:
            value = program.evaluate(variables, budget)
        except CostLimitError:
            raise
        except EvaluationError:
            continue
        exact = Budget(PER_CALL - budget.left)
        exact.uncharged_left = PER_CALL - budget.uncharged_left
        assert program.evaluate(variables, exact, must_hold=value) is value, program.source
        compared += 1
    assert compared > 150
