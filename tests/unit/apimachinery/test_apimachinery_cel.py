"""Expressions and their values; the right ones are those of cel-go and of Kubernetes' documentation."""

import math
from typing import Any

import pytest

from sextant._shared.kube.apimachinery.cel import (
    Budget,
    CompileError,
    CostLimitError,
    EvaluationError,
    compile_expression,
    type_of_schema,
)
from sextant._shared.kube.apimachinery.cel.types import DYN
from sextant._shared.kube.apimachinery.cel.values import UInt

SCHEMA = {
    "type": "object",
    "properties": {
        "name": {"type": "string"},
        "count": {"type": "integer"},
        "ratio": {"type": "number"},
        "tags": {"type": "array", "items": {"type": "string"}},
        "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        "free-form": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "namespace": {"type": "string"},
        "wait": {"type": "string", "format": "duration"},
        "until": {"type": "string", "format": "date-time"},
        "port": {"x-kubernetes-int-or-string": True},
        "parts": {"type": "array", "items": {"type": "object", "properties": {"size": {"type": "integer"}}}},
    },
}
SELF: dict[str, Any] = {
    "metadata": {"name": "n"},
    "name": "héllo",
    "count": 3,
    "ratio": 2,
    "tags": ["a", "b"],
    "labels": {"x.y/z": "1"},
    "free-form": {"deep": [1]},
    "namespace": "here",
    "wait": "1h30m",
    "until": "2026-01-02T03:04:05Z",
    "port": "http",
    "parts": [{"size": 1}, {"size": 5}],
}
VARIABLES = {"self": type_of_schema(SCHEMA, is_root=True), "any": DYN}


def value(text: str, **more: Any) -> Any:
    return compile_expression(text, VARIABLES).evaluate({"self": SELF, "any": SELF, **more})


TRUE = r"""
1 + 2 * 3 == 7
-7 / 2 == -3 && -7 % 2 == -1
7u / 2u == 3u
dyn(1) == 1.0 && 2u < 3 && 1.5 > 1
'a' != 'b' && b'a' == b'\x61'
"\u00e9" == 'é' && r'\d' == '\\d'
'''it's'''.contains("'")
size(self.name) == 5
self.name.startsWith('hé') && self.name.endsWith('o') && self.name.matches('l+')
has(self.name) && !has(self.metadata.generateName)
!has(dyn(null).a) && !has(any.name.a)
self.ratio == 2.0 && self.ratio / 4.0 == 0.5
'a' in self.tags && !('z' in self.tags) && 'x.y/z' in self.labels
self.labels['x.y/z'] == '1'
self.__namespace__ == 'here' && self.free__dash__form.deep[0] == 1
self.tags.all(t, size(t) == 1) && self.tags.exists(t, t == 'b') && self.parts.exists_one(p, p.size > 3)
self.parts.filter(p, p.size > 1).map(p, p.size) == [5]
self.parts.map(p, p.size > 1, p.size * 2) == [10]
self.labels.all(k, k.contains('/'))
[1, 2].all(i, v, i < v) && {'a': 1}.transformMap(k, v, v + 1) == {'a': 2}
[5, 6].transformList(i, v, i * v) == [0, 6]
self.wait == duration('90m') && self.wait.getMinutes() == 90
self.until > timestamp('2026-01-01T00:00:00Z') && self.until.getFullYear() == 2026 && self.until.getMonth() == 0
self.until + duration('24h') == timestamp('2026-01-03T03:04:05Z')
timestamp('2026-01-02T03:04:05+01:00').getHours() == 2
type(self.port) == string && type(1) == int && type([]) == list
true || 1 / 0 == 1
1 / 0 == 1 || true
!(false && 1 / 0 == 1)
self.?name.orValue('x') == 'héllo' && self.metadata.?generateName.orValue('none') == 'none'
[1, 2][?5].hasValue() == false && {'a': 1}[?'a'].value() == 1
optional.of(3).optMap(x, x + 1).value() == 4 && optional.none().hasValue() == false
[?optional.none(), ?optional.of(2)] == [2]
cel.bind(x, self.count * 2, x + x) == 12
(self.count > 2 ? 'big' : 'small') == 'big'
int('42') == 42 && double('1.5') == 1.5 && string(7) == '7' && uint(3) == 3u && string(1.0) == '1'
string(1000000.0) == '1e+06' && string(0.00001) == '1e-05' && '%s'.format([1234567.0]) == '1.234567e+06'
string(duration('1h')) == '3600s' && string(timestamp('2026-01-02T03:04:05Z')) == '2026-01-02T03:04:05Z'
'abc'.charAt(1) == 'b' && 'tacocat'.indexOf('ac') == 1 && 'tacocat'.lastIndexOf('at') == 5
'Hello'.lowerAscii() == 'hello' && 'a-b'.upperAscii() == 'A-B' && ' x '.trim() == 'x'
'a,b,c'.split(',') == ['a', 'b', 'c'] && 'a,b,c'.split(',', 2) == ['a', 'b,c'] && ['x', 'y'].join('-') == 'x-y'
'hello hello'.replace('he', 'we', 1) == 'wello hello' && 'tacocat'.substring(4) == 'cat'
'%s is %d or %.2f'.format(['x', 3, 2.5]) == 'x is 3 or 2.50'
'abc 123'.find('[0-9]+') == '123' && '123 abc 456'.findAll('[0-9]+') == ['123', '456']
[1, 2, 2].isSorted() && [1, 3].sum() == 4 && [1, 3].min() == 1 && [1, 2, 2].lastIndexOf(2) == 2
sets.contains([1, 2, 3], [2]) && sets.intersects([1], [1, 2]) && sets.equivalent([1, 1], [1])
[3, 1, 2].sort() == [1, 2, 3] && [[1], [2]].flatten() == [1, 2] && lists.range(3) == [0, 1, 2]
quantity('1.5Gi').isGreaterThan(quantity('1G')) && quantity('50k').add(20).asInteger() == 50020
isQuantity('1.3Gi') && !isQuantity('200K') && quantity('200M').compareTo(quantity('0.2G')) == 0
ip('127.0.0.1').family() == 4 && ip('::1').isLoopback() && !isIP('127.0.0.256') && !isIP('::ffff:1.2.3.4')
cidr('192.168.0.0/24').containsIP('192.168.0.1') && cidr('10.0.0.0/8').containsCIDR('10.1.0.0/16')
cidr('192.168.0.1/24').masked() == cidr('192.168.0.0/24') && cidr('::1/128').prefixLength() == 128
url('https://user@example.com:80/path?k=a&k=b').getHost() == 'example.com:80' && isURL('/absolute-path')
url('https://[::1]:80/').getHostname() == '::1' && url('https://example.com/p q').getEscapedPath() == '/p%20q'
url('https://example.com/?k=a&k=b').getQuery() == {'k': ['a', 'b']} && !isURL('../relative-path')
!format.dns1123Label().validate('my-label').hasValue() && format.dns1123Label().validate('No!').hasValue()
format.named('uuid').hasValue() && !format.named('nonsense').hasValue()
semver('1.2.3').isLessThan(semver('1.10.0')) && isSemver('v1.0', true) && !isSemver('v1.0')
semver('1.0.0-alpha.1').isLessThan(semver('1.0.0')) && semver('2.3.4').minor() == 3
ip.isCanonical('2001:db8::abcd') && !ip.isCanonical('2001:DB8::ABCD')
jsonpatch.escapeKey('k8s.io/my~label') == 'k8s.io~1my~0label'
dyn(1) == 1 && dyn('a') != 1
{'a': dyn(1), 'b': [1, 2]} == {'b': dyn([1, 2]), 'a': 1}
'%e'.format([3.14]) == '3.140000\u00d710⁰⁰'
""".strip()


@pytest.mark.parametrize("text", TRUE.split("\n"))
def test_what_is_true(text: str) -> None:
    assert value(text) is True


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("self.nmae == ''", "undefined field 'nmae'"),
        ("selff.name", "undeclared reference to 'selff' (in container '')"),
        ("self.name + 1", "found no matching overload for '_+_' applied to '(string, int)'"),
        ("self.name.nope()", "undeclared reference to 'nope'"),
        ("[1, 'a']", "expected type 'int' but found 'string'"),
        ("has(1)", "invalid argument to has() macro"),
        ("1 +", "Syntax error"),
        ("self.count && true", "found no matching overload for '_&&_' applied to '(int, bool)'"),
        ("import", "reserved identifier: import"),
        ("9223372036854775808", "invalid int literal"),
        ("(" * 70 + "1" + ")" * 70, "recursion limit"),
    ],
)
def test_what_cannot_have_a_value_is_refused_with_its_place(text: str, reason: str) -> None:
    with pytest.raises(CompileError) as caught:
        compile_expression(text, VARIABLES)
    assert reason in str(caught.value)


def test_a_problem_is_shown_as_by_gos_implementation() -> None:
    with pytest.raises(CompileError) as caught:
        compile_expression("self.name == 'a' &&\n  self.x > 1", VARIABLES)
    assert str(caught.value) == "ERROR: <input>:2:7: undefined field 'x'\n |   self.x > 1\n | ......^"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("1 / 0", "division by zero"),
        ("9223372036854775807 + 1", "integer overflow"),
        ("0u - 1u", "unsigned integer overflow"),
        ("self.tags[7]", "index out of bounds: 7"),
        ("self.labels['b']", "no such key: b"),
        ("any.nope", "no such key: nope"),
        ("any.name > 3", "no such overload"),
        ("int('x')", "type conversion error from 'string' to 'int'"),
        ("int('--1')", "type conversion error from 'string' to 'int'"),
        ("optional.none().value()", "optional.none() dereference"),
        ("quantity('Three')", ""),
        ("'a'.matches('(')", "error parsing regexp"),
    ],
)
def test_what_fails_when_it_runs(text: str, reason: str) -> None:
    with pytest.raises(EvaluationError) as caught:
        value(text)
    assert reason in str(caught.value)


def test_no_expression_runs_for_long() -> None:
    numbers = list(range(1000))
    bomb = compile_expression("any.all(a, any.all(b, any.all(c, a + b + c >= 0)))", {"any": DYN})
    with pytest.raises(CostLimitError):
        bomb.evaluate({"any": numbers}, Budget(100_000))


def test_numbers_keep_their_types() -> None:
    assert type(value("3u + 4u")) is UInt
    assert math.isnan(value("0.0 / 0.0"))
    assert value("1.0 / 0.0") == math.inf
