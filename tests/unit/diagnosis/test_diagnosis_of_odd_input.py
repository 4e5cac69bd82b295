"""The diagnosis is not misled by reused names, incomplete history, Services without an address or very long logs."""

import time
from dataclasses import replace

import pytest
from msgspec import structs

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import FieldChange
from sextant._tools.diagnosis.changes import leaves_alone
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.log_records import parse_records
from sextant._tools.diagnosis.pods import containers
from sextant._tools.diagnosis.rules.crash import configuration_hints
from tests.support.applications import obj, service
from tests.unit.diagnosis.test_diagnosis_of_causes import POD, WEB, change
from tests.unit.diagnosis.test_diagnosis_of_running_applications import THREAD, text_of
from tests.unit.diagnosis.test_diagnosis_rules import NOW, app, crash, env, snapshot


@pytest.mark.parametrize(("web_age", "is_listed"), [(10, False), (30, False), (60, True)])
def test_a_namesakes_deletion_counts_only_if_the_workload_was_there(web_age, is_listed):
    state = snapshot(crash("ValueError: no such order", env=env(DB_HOST="db")), app("db"), service("db"))
    state.find(WEB)["metadata"]["creationTimestamp"] = meta.rfc3339(NOW - web_age)
    edit = change("update", "Deployment", "db", FieldChange("spec.replicas", "replace", 1, 2))
    history = [edit, change("delete", "Deployment", "db"), change("delete", "Service", "db")]
    text = text_of(diagnose(replace(state, changes=history)))
    assert "no such order" in text
    assert [words in text for words in ("1 -> 2", "deleted deployment/db", "deleted service/db")] == [is_listed] * 3


def test_an_edit_whose_fields_are_not_all_listed_may_have_changed_any_key():
    edit = change("update", "ConfigMap", "settings", FieldChange("data.COLOUR", "replace", "red", "blue"))
    ref = ObjectRef("ConfigMap", "shop", "settings")
    assert leaves_alone(replace(snapshot(), changes=[edit]), ref, {"MODE"}, 0)
    assert not leaves_alone(replace(snapshot(), changes=[structs.replace(edit, truncated=True)]), ref, {"MODE"}, 0)


def hints(line, *others, **container):
    state = snapshot(app(**container), *others)
    return [hint.text for hint in configuration_hints(state, containers(state.find(POD))[0], line, None)]


def test_a_service_without_an_address_sets_no_variable():
    alias = obj("Service", "web", spec={"type": "ExternalName", "externalName": "example.com"})
    assert "WEB_PORT to tcp://10.96.0.7" in hints("invalid port", service(clusterIP="10.96.0.7"))[0]
    assert hints("invalid port", alias) == []


def test_a_long_word_in_an_error_is_searched_in_linear_time():
    started = time.process_time()
    found = hints(f"{'a' * 65536} unknown mode 'fast'", env=env(MODE="fast"))
    assert found == ["the quoted value is that of variable MODE"]
    assert time.process_time() - started < 3  # a search from each of its letters takes over a minute


def test_an_excerpt_does_not_grow_with_the_log():
    (record,) = parse_records((0, line) for line in [*THREAD.split("\n"), *["[SQL: SELECT 1]"] * 500])
    assert record.excerpt[-1] == "[SQL: SELECT 1]"
    assert len(record.excerpt) <= 6
