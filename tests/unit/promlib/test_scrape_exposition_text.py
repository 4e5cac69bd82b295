"""The text format and OpenMetrics: what is read, what is refused, and what stays the same object."""

import math
import random

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse_openmetrics
from prometheus_client.parser import text_string_to_metric_families as parse_text

from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._shared.promlib.scrape.config import ScrapeConfig
from sextant._shared.promlib.scrape.metric_relabeling import SampleAdmission
from sextant._shared.promlib.textparse import numbers
from sextant._shared.promlib.textparse.classic import Grouping
from sextant._shared.promlib.textparse.columns import Columns, ExpositionError, SampleLimitError, read
from sextant._shared.promlib.textparse.dialects import OPENMETRICS, TEXT, Dialect
from sextant._shared.promlib.textparse.label_floats import format_float
from sextant._shared.promlib.textparse.line_cache import PIECE_BYTES
from sextant._shared.promlib.textparse.text import TextReader


def parse(body: str | bytes, dialect: Dialect = TEXT, **options) -> Columns:
    return read(TextReader(dialect, **options), body.encode() if isinstance(body, str) else body)


def samples(columns: Columns) -> dict[Labels, float]:
    return dict(zip(columns.series, columns.values.tolist(), strict=True))


def series(name: str, **labels: str) -> Labels:
    return labels_of({"__name__": name, **labels})


EXPOSITION = """\
# HELP http_requests_total The number of requests.\\nMore.
# TYPE http_requests_total counter
http_requests_total{code="200",method="GET"} 1027
http_requests_total{method="POST", code="500",} 3 1395066363000

# a remark
go_goroutines 33
minimal{a="",b="x\\\\y\\"z\\n"} -0
nan NaN
plus_inf +Inf
tab\t1e3
{"utf.8 name","dotted.label"="ü"} 0.5
# TYPE rpc summary
rpc{quantile="0"} 1
rpc{quantile="0.50"} 2
# TYPE size histogram
size_bucket{le="1"} 1
size_bucket{le="1e6"} 2
size_bucket{le="+Inf"} 2
"""


def test_every_form_of_a_sample_is_read() -> None:
    columns = parse(EXPOSITION)
    found = samples(columns)
    assert found[series("http_requests_total", code="200", method="GET")] == 1027
    assert found[series("http_requests_total", code="500", method="POST")] == 3
    assert columns.times == {1: 1395066363000}
    assert math.copysign(1, found[series("minimal", b='x\\y"z\n')]) == -1
    assert math.isnan(found[series("nan")])
    assert found[series("plus_inf")] == math.inf
    assert found[series("tab")] == 1000
    assert found[labels_of({"__name__": "utf.8 name", "dotted.label": "ü"})] == 0.5
    assert {dict(labels).get("quantile") for labels in found} == {None, "0.0", "0.5"}
    assert {dict(labels).get("le") for labels in found} == {None, "1.0", "1e+06", "+Inf"}
    assert columns.metadata["http_requests_total"] == Metadata("counter", "The number of requests.\nMore.")
    assert (columns.scraped, columns.kept) == (13, 13)


def test_the_series_are_the_same_object_while_only_numbers_change() -> None:
    reader = TextReader(TEXT)
    first = read(reader, EXPOSITION.encode())
    second = read(reader, EXPOSITION.replace("1027", "1028.5").replace(" 33", " 7").encode())
    assert second.series is first.series
    assert samples(second)[series("http_requests_total", code="200", method="GET")] == 1028.5
    assert second.metadata == {}
    third = read(reader, EXPOSITION.replace("# a remark", "one_more 1").encode())
    assert third.series is not first.series
    assert samples(third)[series("one_more")] == 1
    assert set(map(id, first.series)) < set(map(id, third.series))


def test_a_series_that_stands_twice_counts_once() -> None:
    columns = parse('a 1\na 2\nb{x="1"} 3\nc 1 10\nc 2 20\n')
    assert samples(columns) == {series("a"): 1, series("b", x="1"): 3, series("c"): 2}
    assert (columns.scraped, columns.kept, columns.repeated) == (5, 5, 2)
    assert columns.times == {2: 20}


@pytest.mark.parametrize(
    ("body", "words"),
    [
        ("metric\n", "expected value after metric"),
        ("metric 1 1700000000.5\n", "expected value and timestamp"),
        ("metric 1_000\n", 'got "1_000"'),
        ("metric 1\r\n", "expected value and timestamp"),
        ("metric null\n", 'got "null"'),
        ("metric 1,2\n", 'got "1,2"'),
        ("metric 1 2 3\n", 'got "1 2 3"'),
        ("metric 1e999\n", 'got "1e999"'),
        ('metric{a="1",a="2"} 1\n', 'label name "a" is not unique'),
        ("metric 1 99999999999999999999\n", "expected value and timestamp"),
        ("metric{a=1} 1\n", "expected equal"),
        ('{a="1"} 1\n', "metric name not set"),
        ('m{"other"} 1\n', "metric name already set"),
        ('metric{a="1} 1\n', "expected value after metric"),
        (b'metric{a="\xff"} 1\n', "invalid UTF-8 label value"),
        ("# TYPE metric nonsense\n", 'invalid metric type "nonsense"'),
        ("0metric 1\n", "expected value after metric"),
    ],
)
def test_what_is_malformed_is_refused_with_its_line(body: str | bytes, words: str) -> None:
    with pytest.raises(ExpositionError) as caught:
        parse(body)
    assert words in str(caught.value)


def test_a_reader_goes_on_after_a_malformed_exposition() -> None:
    reader = TextReader(TEXT)
    first = read(reader, b"a 1\nb 2\n")
    with pytest.raises(ExpositionError):
        read(reader, b"a 1\nb x\n")
    assert read(reader, b"a 3\nb 4\n").series is first.series


OPEN = """\
# TYPE foo counter
# UNIT foo_seconds seconds
foo_total{a="b"} 17.0 1520879607.789 # {trace_id="KOO5S4vxi0o"} 0.67
foo_created{a="b"} 1520872607.123
# TYPE h histogram
h_bucket{le="1"} 1 # {trace_id="x",span="y"} 0.5 1520879607.25
h_bucket{le="+Inf"} 3
h_count 3
h_sum 7.5
h_created 1520872000
# EOF
"""


def test_openmetrics_has_exemplars_units_and_times_in_seconds() -> None:
    columns = parse(OPEN, OPENMETRICS)
    assert columns.times == {0: 1520879607789}
    assert columns.exemplars == {
        0: (Exemplar(labels_of({"trace_id": "KOO5S4vxi0o"}), 0.67, 0),),
        2: (Exemplar(labels_of({"trace_id": "x", "span": "y"}), 0.5, 1520879607250),),
    }
    assert columns.metadata["foo_seconds"].unit == "seconds"
    assert samples(columns)[series("foo_created", a="b")] == 1520872607.123


def test_created_series_become_start_times_when_asked() -> None:
    reader = TextReader(OPENMETRICS, grouping=Grouping(start_times=True))
    columns = read(reader, OPEN.encode())
    assert [dict(labels)["__name__"] for labels in columns.series] == [
        "foo_total",
        "h_bucket",
        "h_bucket",
        "h_count",
        "h_sum",
    ]
    assert columns.start_times == {0: 1520872607123, **dict.fromkeys(range(1, 5), 1520872000000)}
    assert read(reader, OPEN.encode()).series is columns.series


def test_classic_histograms_become_custom_buckets_when_asked() -> None:
    reader = TextReader(OPENMETRICS, grouping=Grouping(custom_buckets=True))
    columns = read(reader, OPEN.encode())
    assert [dict(labels)["__name__"] for labels in columns.series] == ["foo_total", "foo_created", "h_created", "h"]
    (histogram,) = columns.histograms.values()
    assert (histogram.custom_values, dict(histogram.positive)) == ((1.0,), {0: 1.0, 1: 2.0})
    assert (histogram.count, histogram.sum) == (3, 7.5)
    both = parse(OPEN, OPENMETRICS, grouping=Grouping(custom_buckets=True, keep_classic=True))
    assert len(both.series) == 8


@pytest.mark.parametrize(
    ("body", "words"),
    [
        ("a 1\n", "data does not end with # EOF"),
        ("a 1\n# EOF\nb 1\n# EOF\n", "unexpected data after # EOF"),
        ("\n# EOF\n", "expected a valid start token"),
        ("a  1\n# EOF\n", "expected value after metric"),
        ("# UNIT a seconds\n# EOF\n", 'unit "seconds" not a suffix of metric "a"'),
        ("a 1 # {a=} 1\n# EOF\n", "expected equal"),
        ('a 1 # {a="b"}\n# EOF\n', "expected exemplar labels"),
        ("a 1 NaN\n# EOF\n", "expected value and timestamp"),
        ("a 1# EOF", "data does not end with # EOF"),
    ],
)
def test_what_openmetrics_forbids_is_refused(body: str, words: str) -> None:
    with pytest.raises(ExpositionError) as caught:
        parse(body, OPENMETRICS)
    assert words in str(caught.value)


def test_more_samples_than_allowed_are_refused_and_counted() -> None:
    body = "# HELP a b\n" + "".join(f'a{{i="{number}"}} 1\n' for number in range(1000))
    with pytest.raises(SampleLimitError, match="sample limit exceeded") as caught:
        parse(body, sample_limit=999)
    assert (caught.value.scraped, caught.value.kept) == (1000, 1000)
    assert parse(body, sample_limit=1000).kept == 1000


def test_far_too_many_samples_are_refused_before_one_is_read() -> None:
    def refuse(labels: Labels) -> Labels:
        raise AssertionError(labels)

    body = "# HELP a b\n\n" + "".join(f'a{{i="{number}"}} 1\n' for number in range(1000))
    with pytest.raises(SampleLimitError) as caught:
        parse(body, sample_limit=100, admit=refuse, keeps_all=True)
    assert (caught.value.scraped, caught.value.kept) == (1000, 1000)


@pytest.mark.slow
def test_big_expositions_are_followed_while_lines_come_and_go() -> None:
    lines = [f'metric{{number="{number}",padding="{"x" * 60}"}}' for number in range(3 * PIECE_BYTES // 90)]
    reader = TextReader(TEXT)
    rng = random.Random(1)
    for _ in range(12):
        values = [rng.randrange(10**6) for _ in lines]
        body = "".join(f"{line} {value}\n" for line, value in zip(lines, values, strict=True))
        columns = read(reader, body.encode())
        assert columns.values.tolist() == values
        assert [dict(labels)["number"] for labels in columns.series] == [line.split('"')[1] for line in lines]
        for _ in range(rng.randrange(3)):
            place = rng.randrange(len(lines))
            lines[place : place + rng.randrange(2)] = [f'metric{{number="new{rng.random()}"}}'] * rng.randrange(2)
        lines = list(dict.fromkeys(lines))


names = st.from_regex(r"[a-z_:][a-z0-9_:]{0,5}", fullmatch=True)
texts = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"), max_size=6)
floats = st.floats() | st.integers(-(2**70), 2**70).map(float)
rows = st.lists(
    st.tuples(names, st.dictionaries(names.filter(lambda name: ":" not in name), texts, max_size=3), floats),
    max_size=12,
)


def escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def written(found: list[tuple[str, dict[str, str], float]]) -> str:
    return "".join(
        (
            f"{name}{{{','.join(f'{key}={chr(34)}{escaped(value)}{chr(34)}' for key, value in labels.items())}}} "
            f"{value!r}\n"
        )
        for name, labels, value in found
    )


@given(rows)
@pytest.mark.long
def test_any_samples_are_read_as_they_were_written(found: list[tuple[str, dict[str, str], float]]) -> None:
    expected: dict[Labels, float] = {}
    for name, labels, value in found:
        expected.setdefault(labels_of({**labels, "__name__": name}), value)
    reader = TextReader(TEXT)
    for _ in range(2):
        columns = read(reader, written(found).encode())
        assert list(columns.series) == list(expected)
        np.testing.assert_array_equal(columns.values, np.array(list(expected.values())))


@pytest.mark.slow
@given(st.binary(max_size=60) | st.text('a{}="\\,# \n1.eNF+TYPEOH', max_size=40).map(str.encode))
def test_any_bytes_are_read_or_refused(body: bytes) -> None:
    for dialect, end in ((TEXT, b"\n"), (OPENMETRICS, b"\n# EOF\n")):
        reader = TextReader(dialect)
        outcomes = []
        for _ in range(2):
            try:
                outcomes.append(list(read(reader, body + end).series))
            except ExpositionError as error:
                outcomes.append(str(error))
        assert outcomes[0] == outcomes[1]


STRICT = """\
# TYPE foo counter
foo_total{a="b"} 17.0 # {trace_id="KOO5S4vxi0o"} 0.67
foo_created{a="b"} 1520872607.123
# TYPE h histogram
h_bucket{le="1.0"} 1 # {trace_id="x",span="y"} 0.5
h_bucket{le="+Inf"} 3
h_count 3
h_sum 7.5
# EOF
"""


def test_the_samples_are_those_of_prometheus_own_parser_for_python() -> None:
    text = EXPOSITION.replace('{"utf.8 name","dotted.label"="ü"} 0.5\n', "")
    for body, dialect, theirs in ((text, TEXT, parse_text), (STRICT, OPENMETRICS, parse_openmetrics)):
        expected = {
            with_floats(labels_of({"__name__": sample.name, **sample.labels})): float(sample.value)
            for family in theirs(body)
            for sample in family.samples
        }
        found = {with_floats(labels): value for labels, value in samples(parse(body, dialect)).items()}
        assert found.keys() == expected.keys()
        np.testing.assert_array_equal([found[key] for key in expected], list(expected.values()))


def with_floats(labels: Labels) -> Labels:
    return tuple((name, str(float(value)) if name in {"le", "quantile"} else value) for name, value in labels)


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0, "0.0"), (1, "1.0"), (-1, "-1.0"), (0.25, "0.25"), (10, "10.0"), (123456, "123456.0"), (1e6, "1e+06"),
        (1234567, "1.234567e+06"), (1e21, "1e+21"), (0.0001, "0.0001"), (0.00001, "1e-05"), (0.00012345, "0.00012345"),
        (2.5e-05, "2.5e-05"), (123456.75, "123456.75"), (-0.0001, "-0.0001"), (5e-324, "5e-324"), (math.inf, "+Inf"),
        (math.nan, "NaN"),
    ],
)  # fmt: skip
def test_bounds_are_written_as_openmetrics_does(value: float, text: str) -> None:
    assert format_float(value) == text


def test_blank_lines_are_no_samples_and_have_a_limit_of_their_own():
    reader = TextReader(TEXT, sample_limit=1, keeps_all=True)
    assert read(reader, b"\n" * 50 + b"  # remark\na 1\n").values.tolist() == [1]
    with pytest.raises(SampleLimitError, match="more than 1500000 lines"):
        read(reader, b"\n" * 2_000_000)


def test_the_last_newline_and_commas_may_be_missing():
    found = read(TextReader(TEXT), b'm{a="1" b="2"} 3')
    assert (list(found.series), found.values.tolist()) == ([(("__name__", "m"), ("a", "1"), ("b", "2"))], [3])


@pytest.mark.parametrize(("honors", "rest"), [(True, ()), (False, (("instance", "gateway"),))])
def test_an_empty_label_is_honoured_as_a_pushgateway_needs(honors, rest):
    admit = SampleAdmission((("instance", "gateway"),), ScrapeConfig(job_name="push", honor_labels=honors))
    assert list(read(TextReader(TEXT, admit), b'm{instance="",a=""} 1\n').series) == [(("__name__", "m"), *rest)]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("# HELP a.b x\na_b 1\n", {series("a_b"): 1}),
        ("a 1\n\0\0\0", {series("a"): 1}),
        ("a 1\n \0b 2\n", {series("a"): 1}),
        ('# HELP a \0\n# \0\na{b="\0"} 1\n', {series("a", b="\0"): 1}),
        (
            '# HELP a "\na{b="x\n\n# y\n\0"} 1\nc{d="\\n"} 2\n',
            {series("a", b="x\n\n# y\n\0"): 1, series("c", d="\n"): 2},
        ),
        ('{"a\nb",c="} 1\n"} 3\n', {series("a\nb", c="} 1\n"): 3}),
    ],
)
def test_what_prometheus_tolerates_is_read(body: str, expected: dict[Labels, float]) -> None:
    assert samples(parse(body)) == expected


def test_a_line_break_in_a_value_keeps_metadata_and_series_objects_and_fails_in_openmetrics() -> None:
    reader, body = TextReader(TEXT), b'# TYPE a gauge\na 1\nb{c="\n"} 2\n'
    before, first, second = read(reader, b"a 1\n"), read(reader, body), read(reader, body)
    assert first.metadata == {"a": Metadata("gauge")}
    assert first.series[0] is before.series[0]
    assert second.series is first.series
    with pytest.raises(ExpositionError):
        parse(body + b"# EOF\n", OPENMETRICS)


def test_timestamps_follow_their_series_when_others_are_dropped() -> None:
    columns = parse("a 1 10\nb 2 20\nc 3\nd 4 40\n", admit=lambda labels: None if labels == series("a") else labels)
    assert dict(columns.times) == {0: 20, 2: 40}


@pytest.mark.slow
def test_lines_with_timestamps_are_read_in_bulk_as_they_are_one_by_one() -> None:
    rng = random.Random(1)
    values = ["1", "0.25", "-3e-5", "18446744073709551616", "NaN"] * 9 + ["-0", "", " 1", "1 2", "+1", "007", "1e999"]
    times = [" 1700000000123", " 9999999999999", " 0000000000001"] * 9 + ["", " 5", " -700000000123", " 17000000001.3"]
    for _ in range(1500):
        count = rng.randrange(1, 5)
        text = "".join(f"{rng.choice(values)}{rng.choice(times)}\n" for _ in range(count)).encode()
        found, expected = numbers.read_numbers(text, count), numbers._one_by_one(text, count)
        assert found is not None or expected is None, text
        if found is not None:
            assert expected is not None, text
            assert found.values.tobytes() == expected.values.tobytes(), text
            assert np.array_equal(found.stamped, expected.stamped), text
            assert np.array_equal(found.times, expected.times), text
