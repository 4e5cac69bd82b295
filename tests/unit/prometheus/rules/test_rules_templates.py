"""Go's templates with Prometheus' functions."""

import pytest

from sextant._systems.prometheus.templates import (
    AlertData,
    Sample,
    TemplateContext,
    TemplateError,
    check_alert,
    expand,
    expand_alert,
)

DATA = AlertData({"job": "a", "instance": "h.example.com:9100"}, {"dc": "x"}, "http://p/x", 1234.5678)
WHERE = TemplateContext(
    lambda query: [Sample({"a": "2", "q": query}, 2.0), Sample({"a": "1"}, 1.0)], 60.0, "http://p/x"
)


def filled(text):
    return expand_alert("X", text, DATA, WHERE)


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ('{{ $labels.job }} is {{ $value | printf "%.2f" }}', "a is 1234.57"),
        ("{{ humanize $value }}|{{ humanize1024 2048.0 }}|{{ humanize 0.0012 }}", "1.235k|2ki|1.2m"),
        (
            "{{ humanizeDuration $value }}|{{ humanizeDuration 0.01 }}|{{ humanizeDuration 90061 }}",
            "20m 34s|10ms|1d 1h 1m 1s",
        ),
        ("{{ humanizePercentage 0.1234 }} {{ humanizeTimestamp 0 }}", "12.34% 1970-01-01 00:00:00 +0000 UTC"),
        ('{{ range query "up" | sortByLabel "a" }}{{ .Labels.a }}={{ .Value }} {{ end }}', "1=1 2=2 "),
        ('{{ if eq $labels.job "a" "b" }}yes{{ else if gt $value 2.0 }}no{{ end }}', "yes"),
        ('{{ if eq $labels.job "c" }}yes{{ else if gt $value 2.0 }}no{{ end }}', "no"),
        ('{{ with query "x" }}{{ . | first | value }}{{ else }}none{{ end }}', "2"),
        ('{{ define "x" }}<{{ . }}>{{ end }}{{ template "x" $labels.job }}', "<a>"),
        ("{{ $labels.nope }}|{{ $externalLabels.dc }}|{{ $externalURL }}", "|x|http://p/x"),
        ("{{ $labels.instance | stripPort | toUpper }}|{{ stripDomain $labels.instance }}", "H.EXAMPLE.COM|h:9100"),
        ('{{ printf "%d %5.1f|%-5s|%q %% %s" 3 1.26 "ab" "c" }}', '3   1.3|ab   |"c" % %!s(MISSING)'),
        ('a  {{- /* c */ -}}  b {{- " c" }}', "ab c"),
        ('{{ if and .Labels.job (ne .Labels.job "z") }}ok{{end}}', "ok"),
        ('{{ len $labels }} {{ index $labels "job" }} {{ $labels }}', "2 a map[instance:h.example.com:9100 job:a]"),
        ('{{ range $i, $v := query "x" }}{{ if eq $i 1 }}{{ break }}{{ end }}{{ $v.Value }},{{ end }}', "2,"),
        ("{{ $x := 1 }}{{ if true }}{{ $x = 2 }}{{ end }}{{ $x }}", "2"),
        ('{{ match "a.*" "bab" }} {{ reReplaceAll "(.*):.*" "$1" "x:1" }} {{ title "foo bar" }}', "true x Foo Bar"),
        ('{{ args 1 "b" }} {{ parseDuration "1h" }} {{ now }} {{ pathPrefix }}', "map[arg0:1 arg1:b] 3600 60 /x"),
        ('{{ (toTime 1700000000.25).Format "2006-01-02T15:04:05.000Z07:00" }}', "2023-11-14T22:13:20.249Z"),
        ('{{ (toTime 1700000000).Format "Mon Jan _2 06 3:4pm MST -0700" }}', "Tue Nov 14 23 10:13pm UTC +0000"),
        ('{{ ("1h" | parseDuration | toDuration | (toTime 0).Add).UnixMilli }}', "3600000"),
        ("{{ $t := toTime 90 }}{{ ($t.Sub (toTime 0)).Minutes }} {{ $t.UTC.Weekday }}", "1.5 Thursday"),
        ("{{ title `foo_bar a.b 1st x-y it's 'q'` }}", "Foo_bar A.b 1St X-Y It's 'Q'"),
        ('{{ printf "%[2]s %[1]s" "a" "b" }} {{ printf "%#x % d %05s" 255 1 "a" }}', "b a 0xff  1 0000a"),
        (
            "{{ (toDuration 1234567.891).Round 1000000000 }} {{ (toDuration -90).Truncate 60000000000 }}",
            "342h56m8s -1m0s",
        ),
        ("{{ (toDuration -90).Round (toDuration 60) }} {{ (toDuration 1.5).Round 0 }}", "-2m0s 1.5s"),
        ("{{ ((toTime 100).Local.Round 60000000000).Unix }} {{ ((toTime 100).Add 1000000000).Unix }}", "120 101"),
        ('{{ match `^{map\\[.*\\] 2}$` (query "x" | first | print) }}', "true"),
        ('{{ slice "äbc" 2 }} {{ index "ä" 0 }}', "bc 195"),
        ('{{ graphLink "up > 1" }}', "/graph?g0.expr=up+%3E+1&g0.tab=0"),
    ],
)
def test_templates_are_filled_as_prometheus_does(text, result):
    assert filled(text) == result


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("{{ foo }}", 'template: __alert_X:1: function "foo" not defined'),
        ("\n{{ $x }}", 'template: __alert_X:2: undefined variable "$x"'),
        ("{{ if }}a{{ end }}", "template: __alert_X:1: missing value for if"),
        ("{{ if 1 }}a", "template: __alert_X:1: unexpected EOF"),
        ("{{ end }}", "template: __alert_X:1: unexpected {{end}}"),
        ("{{ $value", "template: __alert_X:1: unclosed action"),
        ("{{ (1 }}", "template: __alert_X:1: unclosed left paren"),
        ('{{ "a }}', "template: __alert_X:1: unterminated quoted string"),
        ("{{ break }}", "template: __alert_X:1: {{break}} outside {{range}}"),
    ],
)
def test_what_is_no_template_is_refused_in_gos_words(text, problem):
    with pytest.raises(TemplateError) as caught:
        check_alert("X", text)
    assert str(caught.value) == problem


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (
            "{{ eq $value 1 }}",
            'executing "__alert_X" at <eq $value 1>: error calling eq: incompatible types for comparison',
        ),
        ("{{ .Foo }}", 'executing "__alert_X" at <.Foo>: can\'t evaluate field Foo in type struct'),
        ('{{ template "no" }}', 'template "no" not defined'),
        ('{{ query "x" | value }}', "wrong arguments for value"),
        ('{{ define "r" }}{{ template "r" }}{{ end }}{{ template "r" }}', "exceeded maximum template depth"),
    ],
)
def test_what_cannot_be_filled_is_told_in_place(text, problem):
    result = filled(text)
    assert result.startswith("<error expanding template: error executing template __alert_X: template: __alert_X:1:")
    assert problem in result


def test_work_and_output_are_bounded(monkeypatch):
    monkeypatch.setattr("sextant._shared.promlib.templates.executor.MAX_STEPS", 20_000)
    many = TemplateContext(lambda query: [Sample({}, 1.0)] * 2000, 0.0)
    with pytest.raises(TemplateError, match="more than 20000 steps"):
        expand("t", '{{ range query "a" }}{{ range query "b" }}{{ 1 }}{{ end }}{{ end }}', None, many)
    with pytest.raises(TemplateError, match="output is longer"):
        expand("t", '{{ range query "a" }}{{ printf "%9999d" 1 }}{{ end }}', None, many)


def test_a_number_out_of_range_spoils_only_its_text():
    assert "error calling toDuration" in filled('{{ toDuration "NaN" }}')
