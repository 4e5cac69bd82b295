"""Flux's variables, ignore patterns and target paths."""

import random
from contextlib import suppress

import pytest

from sextant._tools.plan.gitops.flux.envsubst import substitute
from sextant._tools.plan.gitops.flux.specs import DataReference, ReleaseSpec
from sextant._tools.plan.gitops.flux.values import values_of
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.secrets import entries_of
from sextant._tools.plan.gitops.sourceignore import SourceIgnore


def lookup(name, _has_default):
    return {"A": "a.b.c"}.get(name, "")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("$A ${A} $${A} $$", "$A a.b.c ${A} $"),
        ("${B:=x${A}} ${A:+y}", "xa.b.c a.b.c"),
        ("${#A} ${A^} ${A^^} ${A:2} ${A:2:1}", "5 A.b.c A.B.C b.c b"),
        ("${A#*.} ${A##*.} ${A%.*} ${A%%.*}", "b.c c a.b a"),
        (r"${A/./-} ${A//./\/} ${A/#a/x} ${A/%c/x} ${A//./}", "a-b.c a/b/c x.b.c a.b.x abc"),
    ],
)
def test_expressions(text, expected):
    assert substitute(text, lookup) == expected


@pytest.mark.parametrize("text", ["${", "${A", "${A.b}", "${A-x}", "${A:=" * 999, "${A//./" * 30 + "x" + "}" * 30])
def test_malformed_and_excessive_expressions(text):
    with pytest.raises(RenderError):
        substitute(text, lookup)


def test_any_text_can_be_escaped_and_fails_cleanly():
    chance = random.Random(1)
    for _ in range(2000):
        text = "".join(chance.choices(["${A", "${", *"}}$:=/#%^1*[\\é\n"], k=6))
        assert substitute(text.replace("$", "$$"), lookup) == text
        with suppress(RenderError):
            substitute(text, lookup)


@pytest.mark.parametrize(
    ("patterns", "kept"),
    [
        ("", "a b/a b/c/d"),
        ("# none", "a b/a b/c/d"),
        ("a", "b/c/d .sops.yaml"),
        ("/a\r\nc/", "b/a .sops.yaml"),
        ("/*\n!/b/c", "b/c/d"),
        ("b/**", "a .sops.yaml"),
        ("**/d\na/", "a b/a .sops.yaml"),
    ],
)
def test_ignore_patterns(tmp_path, patterns, kept):
    ignore = SourceIgnore(tmp_path, patterns)
    assert [
        name for name in ("a", "b/a", "b/c/d", ".sops.yaml") if not ignore.excludes(tmp_path / name)
    ] == kept.split()


@pytest.mark.parametrize(
    ("path", "text", "expected"),
    [
        ("a.b", "12", {"b": 12}),
        ("a.b", "'12'", {"b": "12"}),
        ("a.b", r"{True,007,x\,y}", {"b": [True, "007", "x,y"]}),
        (r"a.c\.d[1]", "x", {"b": 0, "c.d": [None, "x"]}),
    ],
)
async def test_target_paths(path, text, expected):
    class Scope:
        async def require(self, _ref):
            return {"apiVersion": "v1", "kind": "ConfigMap", "data": {"values.yaml": text}}

    spec = ReleaseSpec(values={"a": {"b": 0}}, values_from=[DataReference("ConfigMap", "values", target_path=path)])
    assert await values_of(spec, "default", Scope()) == {"a": expected}


def test_a_variable_without_a_value_is_empty():
    assert entries_of({"apiVersion": "v1", "kind": "ConfigMap", "data": {"SUFFIX": None}}) == {"SUFFIX": ""}
