"""Rules of custom resources: which are asked, about what, and what is said where one is broken."""

from typing import Any

import pytest

from sextant._shared.kube.apimachinery.field import Path, required
from sextant._systems.kubernetes.apiserver.crd.rulechecks import check_definition
from sextant._systems.kubernetes.apiserver.crd.rules import check, compile_rules

Json = dict[str, Any]


def schema(spec: Json) -> Json:
    return {"type": "object", "properties": {"spec": spec}}


def broken(spec: Json, new: Any, old: Any = None) -> list[str]:
    rules = compile_rules(schema(spec))
    assert rules is not None
    return [str(one) for one in check(rules, {"spec": new}, None if old is None else {"spec": old}, [])]


SCALE = {
    "type": "object",
    "properties": {"min": {"type": "integer"}, "max": {"type": "integer"}, "name": {"type": "string"}},
    "x-kubernetes-validations": [
        {
            "rule": "self.min <= self.max",
            "messageExpression": "'min %d is above max'.format([self.min])",
            "fieldPath": ".min",
        }
    ],
}


def test_a_broken_rule_is_told_in_its_own_words_at_its_field():
    assert broken(SCALE, {"min": 1, "max": 2}) == []
    assert broken(SCALE, {"min": 3, "max": 2}) == ["spec.min: Invalid value: min 3 is above max"]


def test_what_an_update_leaves_alone_may_go_on_breaking_later_rules():
    assert broken(SCALE, {"min": 3, "max": 2}, {"min": 3, "max": 2}) == []
    assert broken(SCALE, {"min": 4, "max": 2}, {"min": 3, "max": 2}) == ["spec.min: Invalid value: min 4 is above max"]


def test_transitions_compare_with_what_was_there():
    fixed = {"type": "string", "x-kubernetes-validations": [{"rule": "self == oldSelf", "message": "is fixed"}]}
    assert broken(fixed, "a") == []
    assert broken(fixed, "b", "a") == ['spec: Invalid value: "b": is fixed']
    items = {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    items["items"] = {"type": "object", "properties": {"name": {"type": "string"}, "value": fixed}}
    old = [{"name": "x", "value": "1"}, {"name": "y", "value": "2"}]
    assert broken(items, [old[1], old[0], {"name": "z", "value": "3"}], old) == []
    changed = [{"name": "y", "value": "9"}]
    assert broken(items, changed, old) == ['spec[0].value: Invalid value: "9": is fixed']


def test_an_optional_old_value_can_be_missing():
    rule = {"rule": "!oldSelf.hasValue() || self >= oldSelf.value()", "optionalOldSelf": True, "message": "only grows"}
    spec = {"type": "integer", "x-kubernetes-validations": [rule]}
    assert broken(spec, 1) == []
    assert broken(spec, 2, 1) == []
    assert broken(spec, 1, 2) == ["spec: Invalid value: 1: only grows"]


def test_rules_of_maps_and_of_all_of_are_asked():
    spec = {
        "type": "object",
        "additionalProperties": {"type": "string", "x-kubernetes-validations": [{"rule": "self != ''"}]},
        "allOf": [{"x-kubernetes-validations": [{"rule": "size(self) < 2", "reason": "FieldValueForbidden"}]}],
    }
    assert broken(spec, {"a": ""}) == ["spec[a]: Invalid value: \"\": failed rule: self != ''"]
    assert broken(spec, {"a": "1", "b": "2"}) == ["spec: Forbidden: failed rule: size(self) < 2"]


def test_an_expression_without_a_value_is_told():
    spec = {"type": "object", "properties": {"a": {"type": "integer"}}}
    spec["x-kubernetes-validations"] = [{"rule": "self.a > 0"}]
    assert broken(spec, {}) == ['spec: Invalid value: "object": no such key: a evaluating rule: self.a > 0']


def test_rules_wait_for_an_object_of_the_right_shape():
    rules = compile_rules(schema(SCALE))
    assert rules is not None
    found = check(rules, {"spec": {"min": 3, "max": 2}}, None, [required("spec.name")])
    assert [one.detail[:41] for one in found] == ["some validation rules were not checked be"]


def test_rules_cannot_cost_more_than_their_limit():
    spec = {"type": "array", "items": {"type": "integer"}}
    spec["x-kubernetes-validations"] = [
        {"rule": "self.all(a, self.all(b, self.all(c, a + b + c >= 0)))"},
        {"rule": "false"},
    ]
    found = broken(spec, list(range(200)))
    assert len(found) == 1
    assert "cost limit exceeded" in found[0]


@pytest.mark.parametrize(
    ("rule", "text"),
    [
        ({"rule": "self.wrong == 1"}, "undefined field 'wrong'"),
        ({"rule": "self.min"}, "must evaluate to a bool"),
        ({"rule": " "}, "rule is not specified"),
        ({"rule": "true", "optionalOldSelf": True}, "may not be set if oldSelf is not used in rule"),
        ({"rule": "true", "reason": "Odd"}, "Unsupported value"),
    ],
)
def test_definitions_with_wrong_rules_are_refused(rule, text):
    spec = SCALE | {"x-kubernetes-validations": [rule]}
    found = [str(one) for one in check_definition(schema(spec), Path("schema"))]
    assert len(found) == 1
    assert found[0].startswith("schema.properties[spec].x-kubernetes-validations[0].")
    assert text in found[0]
