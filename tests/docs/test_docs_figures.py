"""The manual's and README's figures are those of ``bench/results.json``."""

import re
import subprocess
import sys
from dataclasses import replace

import pytest

from bench import CHECKOUT, Result
from bench._conditions import Load, Machine
from bench._pages import PAGES, filled, generated, matrix_parts, published, published_runs
from bench._pages._highlights import Highlight, worst_of
from bench._pages._plot import plot as plot_of_highlights
from bench._pages._words import verdict, work_of
from bench._results import Run
from bench.matrix._report import plot

MACHINE = Machine("Example 9000", 2, 8, "6.12", "3.11.2")
MACHINE_TEXT = "Example 9000, 2 cores, 8 GiB, Linux 6.12, Python 3.11.2"
TIMES = "\N{MULTIPLICATION SIGN}"


def run(peers, *results):
    return Run("0123456789", "2026-12-01", MACHINE, "compiled", Load(0, 0, 0), peers, {}, list(results))


RUNS = {
    "store.put": run(
        {"etcd": "3.4.23"},
        Result("detail", 1.0, "puts/s", "", 100.0),
        Result("put", 32_345.6, "puts/s", "", 16_000.0, label="Puts"),
        Result("watch", 0.9996, "µs", "", 18.0, label="`a|b`"),
    ),
    "store.boot": run({}, Result("boot", 1234, "open", "", label="Descriptors")),
    "metrics.adoption": run(
        {"Prometheus": "3.16.0"},
        Result("memory", 101.0, "MiB", "", 100.0, label="Memory"),
        Result("time", 32.0, "CPU s", "", 4.4, label="Adoption"),
    ),
}


def lines_of(marker, runs=RUNS):
    page = filled(f"before\n<!-- {marker} -->\nold\n<!-- end -->\nafter", runs)
    assert filled(page, runs) == page
    assert page.startswith(f"before\n<!-- {marker} -->\n")
    return page.partition("-->\n")[2].removesuffix("<!-- end -->\nafter").strip().splitlines()


def test_the_figures_and_plots_are_the_recorded_ones():
    stale = [str(path) for path, text in generated(published_runs()).items() if path.read_text() != text]
    assert stale == [], "run `make docs`"


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(CHECKOUT)))
def test_every_block_is_of_a_kind_that_is_generated(page):
    text = page.read_text()
    starts = re.findall(r"<!-- (?:results|throughput|matrix|conditions|reasons|headlines|means):", text)
    assert len(starts) == text.count("<!-- end -->") > 0


def test_the_matrix_has_geometric_means_without_failed_rows_and_names_those():
    def row(name, ratio, failure=""):
        return Result(name, ratio, "CPU ms", "", 1.0, failure=failure)

    runs = {
        "matrix.metrics": run({}, row("otlp-json/sum", 8.0), row("query/floats", 0.5)),
        "matrix.promql": run({}, row("abs/floats", 0.25), row("abs/both", 0.01, "unequal output")),
        "matrix.collector": run({}, row("otlp-json-in/logs", 2.0)),
    }
    lines = lines_of(f"matrix: {' '.join(runs)}", runs)
    assert "| PromQL | 1, and 1 failed | 0.25 | 0.25 (`abs/floats`) |" in lines
    assert "| Receiving OTLP as JSON, in either server | 2 | 4.0 | 8.0 (`otlp-json/sum`) |" in lines
    assert lines[-1] == "Failed, or with unequal output: `abs/both`."
    assert plot(matrix_parts(runs)).count("<circle") == 4


def test_blocks_name_scenarios_that_exist_and_each_stands_once():
    listed = subprocess.check_output([sys.executable, "-m", "bench"], cwd=CHECKOUT, text=True)
    assert set(published()) - {line.split()[0] for line in listed.splitlines()} == set()
    assert len(published()) == len(set(published()))


def test_a_table_has_the_labelled_results_and_the_peers_version():
    assert lines_of("results: store.put\nstore.boot") == [
        "| Measure | Sextant | etcd | Sextant is |",
        "| --- | --- | --- | --- |",
        f"| Puts | 32,300 puts/s | 16,000 puts/s | 2.0{TIMES} better |",
        f"| `a\\|b` | 1.00 µs | 18.0 µs | 18{TIMES} better |",
        "| Descriptors | 1,234 open |  |  |",
        "",
        "Compared with etcd 3.4.23.",
    ]


def test_a_table_has_a_column_for_each_peer_with_figures():
    assert lines_of("results: store.boot")[0] == "| Measure | Sextant |"
    both = run({"Prometheus": "3.16.0"}, Result("query", 1.0, "ms", "", 2.0, second_peer=3.0, label="Query"))
    lines = lines_of("results: a.b", {"a.b": replace(both, second_peer={"Other": "1.0.0"})})
    assert lines[0] == "| Measure | Sextant | Prometheus | Sextant is | Other |"
    assert lines[-1] == "Compared with Prometheus 3.16.0, Other 1.0.0."


def test_a_measure_of_many_cases_is_named_once():
    labels = ["Time: a", "Start: cold", "Time: b", "Time: c", "Time: d"]
    results = [Result(label, number, "s", "", label=label) for number, label in enumerate(labels)]
    assert lines_of("results: a.b", {"a.b": run({}, *results)})[2:] == [
        "| Start: cold | 1 s |",
        "| **Time** |  |",
        "| a | 0 s |",
        "| b | 2 s |",
        "| c | 3 s |",
        "| d | 4 s |",
    ]


def test_a_row_of_throughput_has_the_peak_memory_too():
    rate, memory = Result("rate", 30, "items/s", "", 20, label="Spans"), Result("peak", 70, "MiB", "", 90, label="Peak")
    lines = lines_of("throughput: a.b", {"a.b": run({"otelcol": "0.166.0"}, rate, memory)})
    assert lines[2] == f"| Spans | 30 items/s | 20 items/s | 1.5{TIMES} better | 70 MiB | 90 MiB |"


def test_conditions_name_each_machine_once_and_the_commit_of_every_scenario():
    later = replace(run({}), commit="abcdef0123", date="2026-12-02")
    elsewhere = replace(later, machine=Machine("Other", 4, 16, "6.1", "3.13.1"))
    assert lines_of("conditions:", RUNS | {"metrics.scrape": later, "mesh.proxies": elsewhere}) == [
        f"On {MACHINE_TEXT}:",
        "",
        "- Commit 01234567 (2026-12-01): `store`, `metrics.adoption`",
        "- Commit abcdef01 (2026-12-02): `metrics.scrape`",
        "",
        "On Other, 4 cores, 16 GiB, Linux 6.1, Python 3.13.1:",
        "",
        "- Commit abcdef01 (2026-12-02): `mesh`",
    ]


def test_a_block_stands_until_all_its_scenarios_are_recorded():
    assert lines_of("results: store.put store.range") == ["old"]


@pytest.mark.parametrize(
    ("ours", "unit", "expected"),
    [
        (200, "puts/s", f"2.0{TIMES} better"),
        (200, "ms", f"2.0{TIMES} worse"),
        (25, "req/CPU s", f"4.0{TIMES} worse"),
        (101, "MiB", "level"),
        (112, "passed", ""),
    ],
)
def test_a_verdict_points_the_same_way_for_rates_and_costs(ours, unit, expected):
    assert verdict(Result("any", ours, unit, "", 100)) == expected


def test_the_worst_result_is_the_worst_that_has_a_label():
    assert worst_of(RUNS).label == "Adoption"


def test_the_readme_follows_new_results():
    runs = published_runs()
    compose = [Result(name, ours, "ms", "", 10.0, label=name) for name, ours in (("a", 9.0), ("b", 900.0), ("c", 5.0))]
    runs["compose.verbs"] = run({"Docker": "26.1.5"}, *compose)
    runs["dev.go"] = run({"Tilt": "1.0"}, Result("dev.go", 12.3, "s", "", 45.6, label="Go"))
    headlines = "\n".join(lines_of("headlines:", runs))
    assert f"best command: c | 5.00 ms | Docker Compose: 10.0 ms | 2.0{TIMES} better" in headlines
    assert f"worst command: b | 900 ms | Docker Compose: 10.0 ms | 90{TIMES} worse" in headlines
    assert "The worst of all benchmarks: b |" in headlines
    assert "Go edit to the new answer | 12 s | Tilt: 46 s" in headlines


def test_a_highlight_that_is_no_longer_recorded_is_an_error():
    runs = published_runs() | {"dev.go": run({}, Result("renamed", 1.0, "s", "", label="Go"))}
    with pytest.raises(LookupError, match=r"dev\.go has no result 'dev\.go', only renamed"):
        lines_of("headlines:", runs)


def test_the_readme_describes_the_worst_row_of_each_part_in_words():
    rows = [Result("etcd/Snapshot", 8.0, "CPU ms", "", 1.0), Result("kind/Pod/usual", 0.5, "CPU ms", "", 1.0)]
    lines = lines_of("means:", published_runs() | {"matrix.control-plane": run({}, *rows)})
    assert "| Control plane and store | 2 | 2.0 | 8.0 (saving a snapshot of the store) |" in lines


def test_any_row_of_the_matrix_could_be_described_as_the_worst():
    for part, results in matrix_parts(published_runs()).items():
        assert all(work_of(part, one.scenario) for one in results)


def test_bars_of_equal_gain_and_loss_are_equally_long_and_meet_at_level():
    def highlight(ours):
        return Highlight("a <b>", "peer", Result("any", ours, "ms", "", 1.0), run({}))

    drawn = plot_of_highlights({"Heading": [highlight(3.0), highlight(1 / 3)]})
    bars = re.findall(r'class="(better|worse)" x="([\d.]+)" y="\d+" width="([\d.]+)"', drawn)
    (first, level, gain), (second, start, loss) = bars
    assert (first, second, gain) == ("better", "worse", loss)
    assert float(start) + float(loss) == pytest.approx(float(level))
    assert "a &lt;b&gt;" in drawn
