"""Targets whose series change in every scrape: the caches must not change what is parsed and stored."""

import random
from collections import defaultdict

import pytest

from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.promlib.scrape.batch_builder import BatchBuilder
from sextant._shared.promlib.textparse import line_cache
from sextant._shared.promlib.textparse.classic import Grouping
from sextant._shared.promlib.textparse.columns import ExpositionError, SampleLimitError, read
from sextant._shared.promlib.textparse.dialects import OPENMETRICS, TEXT
from sextant._shared.promlib.textparse.text import TextReader
from tests.unit.prometheus.tsdb.samples import START, samples

pytestmark = pytest.mark.slow

UP = (("__name__", "up"),)
FORMS = ["mN V", "mN V T", 'mN{a=""} V', 'mN{a="} 1"} V', 'mN{a="x y"} V T', 'drop{n="N"} V', "# HELP mN } V"]
TEXT_FORMS = [*FORMS, 'mN {a="b"} V T', 'mN{a=""}  V', "mN\tV", ' mN{a="b"}V', ""]
OPENMETRICS_FORMS = [*FORMS, 'mN{a="b"} V # {id="V"} 1', 'mN V # {id="V"} 1']


def admit(labels):
    return None if ("__name__", "drop") in labels else labels_of(labels)


def body_of(lines, dialect=TEXT):
    return "".join(f"{line}\n" for line in lines).encode() + dialect.end


def rows(columns):
    return [
        (labels, (columns.values[place], columns.times.get(place), columns.exemplars.get(place)))
        for place, labels in enumerate(columns.series)
    ]


def line_by_line(lines, dialect):
    """Parse each line with a new reader. A duplicate wins only if it has a timestamp."""
    found = {}
    for line in lines:
        for labels, sample in rows(read(TextReader(dialect, admit), body_of([line], dialect))):
            if labels not in found or sample[1] is not None:
                found.pop(labels, None)
                found[labels] = sample
    return list(found.items())


@pytest.mark.parametrize(("dialect", "forms"), [(TEXT, TEXT_FORMS), (OPENMETRICS, OPENMETRICS_FORMS)])
def test_changing_scrapes_are_read_as_they_are_line_by_line(dialect, forms, monkeypatch):
    monkeypatch.setattr(line_cache, "PIECE_BYTES", 150)
    rng, reader = random.Random(1), TextReader(dialect, admit)
    pool = [form.replace("N", str(number)) for form in forms for number in range(4)]
    page = rng.sample(pool, 25)
    for _ in range(25):
        for _ in range(rng.randrange(6)):
            place = rng.randrange(len(page))
            page[place : place + rng.randrange(3)] = rng.sample(pool, rng.randrange(3))
        lines = [line.replace("V", str(rng.randrange(999))).replace("T", str(rng.randrange(99))) for line in page]
        assert rows(read(reader, body_of(lines, dialect))) == line_by_line(lines, dialect)
        bad = rng.choice(["m1 x", 'm1{a=""} 1 2 3', 'm1{a="1",a="2"} 1', "# TYPE m1 x", "m1"])
        lines.insert(rng.randrange(len(lines)), bad)
        with pytest.raises(ExpositionError) as expected:
            line_by_line([bad], dialect)
        with pytest.raises(ExpositionError) as found:
            read(reader, body_of(lines, dialect))
        assert str(found.value) == str(expected.value)


async def test_only_series_that_end_are_marked_stale_while_the_cache_is_evicted(open_storage):
    rng, reader, builder = random.Random(2), TextReader(TEXT), BatchBuilder([UP], track_times=False)
    expected, previous = defaultdict(list), {}
    async with open_storage() as storage:
        sink = storage.target(())
        for scrape in range(40):
            time, current = START + scrape * 1000, {}
            if scrape % 13 == 5:
                sink.write(builder.empty(time, [1]))
                builder.written(None)
            else:
                page = {f"m{n}_{(scrape + n) // 2 * (n > 20)}": scrape * n for n in range(150) if rng.random() > 0.05}
                own = ["up 7"] * (scrape % 13 in (1, 2, 4))
                columns = read(reader, body_of([*own, *(f"{name} {value}" for name, value in page.items())]))
                current = {(("__name__", name),): value for name, value in page.items()}
                assert set(builder.new(columns)) - {UP} == current.keys() - previous.keys()
                sink.write(builder.batch(time, columns, [1]))
                builder.written(columns)
            for labels, value in (dict.fromkeys(previous, "stale") | current | {UP: 1}).items():
                expected[labels].append((time, value))
            previous = current
        assert samples(storage) == expected
    async with open_storage() as storage:
        assert samples(storage) == expected


def test_a_target_that_settles_after_churn_is_not_parsed_again():
    parsed = []
    grouping = Grouping(custom_buckets=True)
    reader = TextReader(TEXT, lambda labels: parsed.append(labels) or labels, grouping=grouping)
    histogram = ["# TYPE h histogram", 'h_bucket{le="+Inf"} 2']
    for scrape in (0, 1, 2, 3, 4, 5, 5):
        lines = [*histogram, *(f"m{scrape}_{number} 1" for number in range(300))]
        assert len(read(reader, body_of(lines)).series) == 301
    assert [found.sum for found in read(reader, body_of([*lines, "h_sum 5"])).histograms.values()] == [5]
    assert len(parsed) == len(set(parsed))
    assert len(reader._known) < 400


def test_a_scrape_that_has_grown_beyond_the_sample_limit_fails_each_time(monkeypatch):
    monkeypatch.setattr(line_cache, "PIECE_BYTES", 1)
    reader = TextReader(TEXT, sample_limit=2)
    read(reader, b"a 1\nb 1\n")
    for _ in range(2):
        with pytest.raises(SampleLimitError):
            read(reader, b"a 1\nb 1\nc 1\n")
