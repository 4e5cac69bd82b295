"""The results of an exploration."""

from dataclasses import dataclass, field
from enum import StrEnum

from sextant._shared.foundation import exit_codes
from sextant._tools.explore.faults import Fault
from sextant._tools.explore.oracle import Difference
from sextant._tools.explore.records import Access, Record, Write


class Verdict(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"
    NOT_FIRED = "not fired"
    NOT_RUN = "not run"


@dataclass(slots=True)
class Result:
    """What came of a fault, or of a clean run if ``fault`` is None."""

    fault: Fault | None
    description: str
    verdict: Verdict = Verdict.NOT_RUN
    reason: str = "the exploration ended first"
    differences: list[Difference] = field(default_factory=list)
    record: Record | None = None
    duplicate_of: Result | None = None
    """The confirmed finding with the same symptoms."""
    causes: dict[Difference, list[Write]] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return str(self.fault or "clean")


@dataclass(slots=True)
class Exploration:
    results: list[Result] = field(default_factory=list)
    accesses: set[Access] = field(default_factory=set)
    masked: list[str] = field(default_factory=list)
    """What is not compared, because it differs between clean runs."""
    is_out_of_budget: bool = False
    signal: int = 0
    """The signal that ended the exploration early, if any."""
    warnings: set[str] = field(default_factory=set)

    @property
    def findings(self) -> list[Result]:
        return [result for result in self.results if result.verdict is Verdict.FAILED and not result.duplicate_of]

    @property
    def exit_code(self) -> int:
        """0 only if the exploration is complete, some fault passed, and none failed or is inconclusive."""
        verdicts = {result.verdict for result in self.results}
        if self.signal:
            return 128 + self.signal
        if Verdict.FAILED in verdicts:
            return exit_codes.FAILURE
        if self.is_out_of_budget:
            return exit_codes.TIMEOUT
        return exit_codes.OK if verdicts - {Verdict.NOT_FIRED} == {Verdict.PASSED} else exit_codes.USAGE
