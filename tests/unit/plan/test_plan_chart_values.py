"""Values that a chart does not read, beside the many ways in which a chart does read one."""

import random
import tarfile

import pytest

from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.chart_reads import Reads
from sextant._tools.plan.changes.chart_values import Chart, read_chart, unread_values, unrendered_values
from sextant._tools.plan.model import PlanError

RELEASE = ObjectRef("Release", "default", "web")
VALUES = {"providers": {"legacy": {"token": "correct-horse"}}}


def chart(template, defaults=None):
    return Chart({"name": "web"}, defaults or {}, [template], {})


def messages(*arguments):
    return [entry.message for entry in unread_values(RELEASE, *arguments)]


OLD = chart("{{ .Values.providers.legacy.token }}")


@pytest.mark.parametrize(
    "template",
    [
        "{{ .Values.providers.modern.token }}",
        "{{ if .Values.providers }}{{/* .Values.providers.legacy.token */}}{{ end }}",
        "{{- with .Values.providers -}}{{ .modern.token }}{{ end }}{{ .legacy.token }}",
        "{{ $all := .Values.providers }}{{ $all.modern }}",
        '{{ include "flags" .Values.providers }}{{ define "flags" }}{{ .modern.token }}{{ end }}',
    ],
)
def test_a_dropped_value_is_named_by_its_key(template):
    assert messages(OLD, chart(template), VALUES) == ["the new chart no longer reads the values providers.legacy"]


@pytest.mark.parametrize(
    "template",
    [
        "{{ if .Values.providers }}{{ toYaml . | nindent 8 }}{{ end }}",
        "{{ (($.Values.providers).legacy).token }}",
        "{{ with .Values.providers }}{{ if .a }}{{ else }}{{ end }}{{ toYaml . }}{{ end }}",
        "{{ with .Values.a }}{{ else with .Values.providers }}{{ .legacy.token }}{{ end }}",
        "{{ range $name, $one := .Values.providers }}{{ $one }}{{ end }}",
        '{{ index .Values "providers" "legacy" "token" }}',
        '{{ include "flags" .Values.providers }}{{ define "flags" }}{{ .legacy.token }}{{ end }}',
    ],
)
def test_a_value_that_is_read_in_another_way_is_not_named(template):
    assert messages(OLD, chart(template), VALUES) == []


def test_a_value_that_was_never_read_is_named_only_when_it_is_added():
    assert messages(OLD, OLD, {"replicas": 2}, {"replicas": 2}) == []
    assert messages(OLD, OLD, {"replicas": 2}, {}) == ["the chart does not read the values replicas"]


@pytest.mark.parametrize(("new", "count"), [("a: other", 1), ("b: correct-horse", 0), ("a: Y29ycmVjdC1ob3JzZQ==", 0)])
def test_a_value_that_vanishes_from_the_manifest_is_named(new, count):
    said = [entry.message for entry in unrendered_values(RELEASE, "a: correct-horse", new, OLD, VALUES)]
    assert said == ["the chart still reads the values providers.legacy.token, but now alters or omits them"] * count


def test_a_copy_of_a_default_is_not_missed():
    assert messages(chart(OLD.texts[0], VALUES), chart(""), VALUES) == []


def test_a_packed_subchart_is_read_under_its_alias(tmp_path):
    def read(template):
        (tmp_path / "db/templates/a.yaml").write_text(template)
        with tarfile.open(tmp_path / "web/charts/db-1.tgz", "w:gz") as archive:
            archive.add(tmp_path / "db", "db")
        return read_chart(tmp_path / "web")

    for folder in ("db/templates", "web/charts"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "db/Chart.yaml").write_text("name: db")
    (tmp_path / "web/Chart.yaml").write_text("dependencies: [{name: db, alias: store, condition: store.enabled}]")
    old, new = read("{{ .Values.user }}{{ .Values.size }}"), read("{{ .Values.auth.user }}{{ .Values.size }}")
    values = {"store": {"enabled": True, "user": "app", "size": 1}}
    assert messages(old, new, values) == ["the new chart no longer reads the values store.user"]
    with pytest.raises(PlanError, match="cannot read the chart"):
        read_chart(tmp_path / "web/Chart.yaml")


def test_a_plain_reference_is_found_after_any_text():
    pieces = ["{{", "}}", "end", "else ", "with ", "if ", ".", "$", "$a", ":=", "(", ")", ".Values", " ", '"', "/*"]
    generator = random.Random(1)
    for _ in range(300):
        reads = Reads()
        reads.scan("".join(generator.choices(pieces, k=30)) + "{{ .Values.a.b }}")
        assert ("a", "b") in reads.named


def test_defaults_may_have_several_documents(tmp_path):
    (tmp_path / "values.yaml").write_text("a: 1\n---\nb: 2\n")
    assert read_chart(tmp_path).defaults == {"a": 1, "b": 2}
