"""Runs scenarios, and records those whose figures are fit to publish."""

import math
import sys
import traceback
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from bench import NotRecordedError, Peer, Result, Scenario
from bench._conditions import BUSY_CORES, Host
from bench._machine import CLOCK
from bench._results import Run, read_runs, write_runs

Show = Callable[[Result], None]


@dataclass(frozen=True, slots=True)
class Recorder:
    """Replaces a scenario's run in ``file`` only by a whole one, with its peers and, if timed, on an idle machine.

    A run of some rows replaces only those, in a whole run from the same machine and peers.
    """

    file: Path
    commit: str
    code: str
    host: Host

    def record(self, name: str, scenario: Scenario, show: Show) -> list[Result]:
        peers, earlier = _versions(scenario.peers), read_runs(self.file).get(name)
        if missing := [peer.name for peer in scenario.peers if peer.name not in peers]:
            raise NotRecordedError(f"not installed: {', '.join(missing)}")
        second = _versions([scenario.second_peer] if scenario.second_peer else [])
        if scenario.second_peer and not second and earlier and earlier.second_peer:
            raise NotRecordedError(f"not installed: {scenario.second_peer.name}, which the recorded run has")
        if scenario.patterns and not (earlier and (earlier.machine, earlier.peers) == (self.host.machine(), peers)):
            raise NotRecordedError("single rows need a whole run with this machine and these peers; or use RECORD=0")
        load = self.host.watch(BUSY_CORES if scenario.is_timed else math.inf)
        results = measure(scenario, show)
        if not results or (peers and all(result.peer is None for result in results)):
            raise NotRecordedError("there is no result of the peer" if results else "there is no result")
        date = datetime.fromtimestamp(CLOCK.now(), UTC).date().isoformat()
        run = Run(self.commit, date, self.host.machine(), self.code, load(), peers, second, results)
        if scenario.patterns and earlier:
            run = _updated(earlier, run)
        write_runs(self.file, read_runs(self.file) | {name: run})
        return results


def _updated(whole: Run, partial: Run) -> Run:
    """Replace some rows. The conditions stay those of the whole run, so each new row names its own commit."""
    rows = {result.scenario: result for result in whole.results}
    for result in partial.results:
        rows[result.scenario] = replace(result, how=f"{result.how}; commit {partial.commit[:8]} ({partial.date})")
    return replace(whole, results=list(rows.values()))


def _versions(peers: Iterable[Peer]) -> dict[str, str]:
    return {peer.name: version for peer in peers if (version := peer.version())}


def _warn_of_unfit_peers(name: str, scenario: Scenario) -> None:
    for peer in filter(None, (*scenario.peers, scenario.second_peer)):
        try:
            peer.version()
        except NotRecordedError as error:
            print(f"warning: the ratios of {name} are not valid: {error}", file=sys.stderr, flush=True)


def measure(scenario: Scenario, show: Show) -> list[Result]:
    results = []
    for result in scenario.results():
        show(result)
        results.append(result)
    return results


def run_all(chosen: Mapping[str, Scenario], show: Show, recorder: Recorder | None) -> dict[str, str]:
    """Run each scenario, whatever became of those before it. Return why each that failed did so."""
    failures = {}
    for name, scenario in chosen.items():
        try:
            if recorder:
                results = recorder.record(name, scenario, show)
            else:
                _warn_of_unfit_peers(name, scenario)
                results = measure(scenario, show)
            if failed := [result.scenario for result in results if result.failure]:
                failures[name] = f"{len(failed)} of {len(results)} rows failed: {' '.join(failed)}"
        except (NotRecordedError, SystemExit) as error:  # a scenario exits if it lacks an input
            failures[name] = str(error).removeprefix("error: ")
        except Exception as error:  # noqa: BLE001 - printed here, and listed at the end
            traceback.print_exc()
            failures[name] = repr(error)[:300]
        if name in failures:
            print(f"{name}: {failures[name]}", file=sys.stderr, flush=True)
    return failures
