"""Compares how the replicas of a workload answer one route."""

from collections.abc import Mapping
from dataclasses import dataclass

from sextant._tools.diagnosis.findings import Evidence
from sextant._tools.diagnosis.outcomes import REPETITIONS, route_of
from sextant._tools.diagnosis.snapshot import FailingRoute, LogAnalysis

_CLEAR_DIFFERENCE = 0.5
_LOCAL_STATE = (
    "each replica keeps state of its own, such as sessions, a random signing key or files, which the others lack. "
    "Try one replica; if that helps, share that state or use session affinity."
)


@dataclass(frozen=True, slots=True)
class Comparison:
    """The answers of several replicas to a route that works at times. All fields are empty for any other route."""

    evidence: tuple[Evidence, ...] = ()
    differs: bool = False
    advice: str = ""


def compare(replicas: Mapping[str, LogAnalysis], route: FailingRoute) -> Comparison:
    """Compare the access logs of ``replicas``, which are keyed by their pods' names."""
    key = (route.method, route_of(route.path))
    tallies = {name: log.tallies[key] for name, log in replicas.items() if key in log.tallies}
    if len(tallies) < 2 or all(failed == total for failed, total in tallies.values()):
        return Comparison()
    text = ", ".join(f"{failed} of {total} in pod {name}" for name, (failed, total) in tallies.items())
    shares = [failed / total for failed, total in tallies.values() if total >= REPETITIONS]
    differs = bool(shares) and max(shares) - min(shares) >= _CLEAR_DIFFERENCE
    advice = ""
    if differs and route.status >= 500:
        advice = "The replicas answer this route differently: compare their versions, settings, nodes and local data."
    elif differs:
        advice = f"The replicas answer this route differently. Probably {_LOCAL_STATE}"
    elif route.status in (400, 401, 403, 404, 419):
        advice = f"This route also succeeds. If one client gets both answers, probably {_LOCAL_STATE}"
    return Comparison((Evidence("status", f"failed requests by replica: {text}"),), differs, advice)
