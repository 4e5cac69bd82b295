"""The codes by which other code recognizes a finding or a piece of evidence."""

from dataclasses import replace

import orjson

from sextant._tools.diagnosis.findings import Code, Evidence, Finding, ObjectRef


def test_a_code_outlasts_rewording_and_is_not_in_json():
    evidence = Evidence("spec", "a hint")
    plain = Finding(ObjectRef("Pod", "shop", "web"), "a cause", "a step", (evidence,))
    coded = replace(plain, evidence=(evidence.coded(Code.SERVICE_LINK),)).coded(Code.UNSCHEDULABLE)
    assert replace(coded, cause="in other words").code is Code.UNSCHEDULABLE
    assert coded == plain
    assert b"code" not in orjson.dumps(coded)
