"""The few results that README and the plot show. They are chosen to show losses beside wins."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from bench import Result
from bench._pages._words import advantage
from bench._results import Run

Runs = Mapping[str, Run]


@dataclass(frozen=True, slots=True)
class Highlight:
    """A result, with a label that can be understood without its table."""

    label: str
    peer: str
    result: Result
    run: Run


def result_of(runs: Runs, scenario: str, name: str) -> Result:
    published = [one for one in runs[scenario].results if one.label]
    for one in published:
        if one.scenario == name:
            return one
    raise LookupError(f"{scenario} has no result {name!r}, only {', '.join(one.scenario for one in published)}")


def _highlight(runs: Runs, scenario: str, name: str, label: str) -> Highlight:
    run = runs[scenario]
    return Highlight(label, " and ".join(run.peers), result_of(runs, scenario, name), run)


def _compared(results: Iterable[Result]) -> list[Result]:
    """Return the published results that have a peer, the worst first."""
    return sorted((one for one in results if one.label and one.ratio), key=advantage)


def worst_of(runs: Runs) -> Highlight:
    candidates = [
        Highlight(one.label, " and ".join(run.peers), one, run)
        for run in runs.values()
        for one in _compared(run.results)
    ]
    return min(candidates, key=lambda candidate: advantage(candidate.result))


def tests_and_edits(runs: Runs) -> list[Highlight]:
    return [
        _highlight(runs, "testing.envtest", "testing.envtest-api-only-start", "Starting Go's envtest"),
        _highlight(runs, "dev.python", "dev.python", "From a Python edit to the new answer"),
        _highlight(runs, "dev.go", "dev.go", "From a Go edit to the new answer"),
    ]


def commands(runs: Runs) -> list[Highlight]:
    compose = runs["compose.verbs"]
    worst, *_, best = _compared(compose.results)
    return [
        Highlight(f"Compose's best command: {best.label}", "Docker Compose", best, compose),
        Highlight(f"Compose's worst command: {worst.label}", "Docker Compose", worst, compose),
        _highlight(runs, "docker.client", "docker.run", "`docker run --rm`"),
        _highlight(runs, "startup.get", "startup.get", "`sextant get pods`"),
        _highlight(runs, "startup.up", "startup.up", "Starting all six systems again"),
        _highlight(runs, "startup.up", "startup.up.new", "Starting all six systems for the first time"),
    ]


def idle_memory(runs: Runs) -> Highlight:
    return _highlight(runs, "idle.rest", "idle.memory", "The memory of all six systems, idle")


def _servers(runs: Runs) -> list[Highlight]:
    return [
        _highlight(runs, "apiserver.list", "apiserver.list", "Listing thousands of pods as JSON"),
        _highlight(runs, "apiserver.create", "apiserver.create", "Creating pods"),
        _highlight(runs, "mixed.openapi", "mixed.openapi-v3", "Latency during the first read of OpenAPI v3"),
        _highlight(runs, "store.put-100", "store.put-100", "Durable writes, many at once"),
        _highlight(runs, "runtime.cri", "pod start", "Starting pods in turn"),
        _highlight(runs, "runtime.cri", "idle memory", "Memory of the idle runtime"),
        _highlight(runs, "mesh.reconnect", "all reconnect after restart", "CPU time when all sidecars reconnect"),
    ]


def _monitoring(runs: Runs) -> list[Highlight]:
    return [
        _highlight(runs, "metrics.scrape", "scrape", "Scraping a large target"),
        _highlight(runs, "metrics.scrape-churn", "1 % replaced", "Scraping series that come and go"),
        _highlight(runs, "metrics.fleet-queries", "queries, dashboards", "A fleet's dashboards"),
        _highlight(runs, "metrics.fleet-queries", "worst query, full rounds", "A fleet's worst single query"),
        _highlight(runs, "telemetry.pass", "pass", "Passing spans on, with gzip"),
        _highlight(runs, "telemetry.heavy-plain", "heavy-plain", "Rewriting spans heavily, without gzip"),
    ]


def plotted(runs: Runs) -> Mapping[str, Sequence[Highlight]]:
    """Return the plot's highlights by their headings."""
    return {
        "Waiting for a command or an edit": [*tests_and_edits(runs), *commands(runs)],
        "Kubernetes, store, runtime and mesh": _servers(runs),
        "Metrics and telemetry, by CPU time": _monitoring(runs),
        "The worst of all benchmarks": [worst_of(runs)],
    }
