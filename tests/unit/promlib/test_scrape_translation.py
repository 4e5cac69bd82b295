"""Names of OpenTelemetry in Prometheus' words; the expected ones follow the specification of the translation."""

import pytest

from sextant._shared.promlib.otlptranslator.names import MetricKind, Translation, TranslationError, unit_name

GAUGE, COUNTER, OTHER = MetricKind


@pytest.mark.parametrize(
    ("name", "unit", "kind", "escaped", "utf8"),
    [
        ("http.server.duration", "ms", OTHER, "http_server_duration_milliseconds", "http.server.duration_milliseconds"),
        ("http.requests", "1", COUNTER, "http_requests_total", "http.requests_total"),
        ("cpu.load", "1", GAUGE, "cpu_load_ratio", "cpu.load_ratio"),
        ("disk.io", "By/s", GAUGE, "disk_io_bytes_per_second", "disk.io_bytes_per_second"),
        ("total.sent.bytes", "By", COUNTER, "sent_bytes_total", "total.sent.bytes_total"),
        ("queue", "{items}", GAUGE, "queue", "queue"),
        ("rate", "{items}/min", GAUGE, "rate_per_min", "rate_per_min"),
        ("3d.model", "m", GAUGE, "_3d_model_meters", "3d.model_meters"),
        ("a__b..c", "", OTHER, "a_b_c", "a__b..c"),
        ("wait_seconds_total", "s", COUNTER, "wait_seconds_total", "wait_seconds_total"),
    ],
)
def test_metrics_get_their_unit_and_their_type(name: str, unit: str, kind: MetricKind, escaped: str, utf8: str) -> None:
    assert Translation().metric(name, unit, kind) == escaped
    assert Translation(escapes=False).metric(name, unit, kind) == utf8
    assert Translation(escapes=False, adds_suffixes=False).metric(name, unit, kind) == name


def test_without_suffixes_only_what_is_not_valid_is_replaced() -> None:
    plain = Translation(adds_suffixes=False)
    assert plain.metric("http.server..duration__x", "ms", OTHER) == "http_server_duration__x"
    for name in ("", "@#", "@_#_"):
        with pytest.raises(TranslationError, match=f'normalization for metric "{name}" resulted in'):
            plain.metric(name, "s", GAUGE)


@pytest.mark.parametrize(
    ("name", "default", "strict"),
    [
        ("service.name", "service_name", "service_name"),
        ("1st", "key_1st", "key_1st"),
        ("_own", "key_own", "_own"),
        ("a..b__c", "a__b__c", "a_b_c"),
        ("__meta__x__", "__meta__x__", "__meta_x__"),
    ],
)
def test_labels(name: str, default: str, strict: str) -> None:
    assert Translation().label(name) == default
    assert Translation(adds_key=False, keeps_underscores=False).label(name) == strict
    assert Translation(escapes=False).label(name) == name


@pytest.mark.parametrize(
    ("name", "words"), [("", "label name is empty"), ("___", "only underscores"), ("ü", "invalid name")]
)
def test_labels_of_which_nothing_is_left_are_refused(name: str, words: str) -> None:
    with pytest.raises(TranslationError, match=words):
        Translation(escapes=words != "only underscores", adds_key=False).label(name)


def test_units() -> None:
    found = [unit_name(unit) for unit in ("By/s", "ms", "1", "{call}", "", "custom unit/{x}", "%", "1/s")]
    assert found == ["bytes_per_second", "milliseconds", "", "", "", "custom_unit", "percent", "per_second"]
