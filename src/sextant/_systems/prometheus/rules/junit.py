"""JUnit XML reports of rule unit tests, in promtool's format."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from xml.sax.saxutils import escape, quoteattr


@dataclass(slots=True)
class Case:
    """A JUnit test case: one test group and its failures."""

    name: str
    failures: list[str] = field(default_factory=list)
    error: str = ""


@dataclass(slots=True)
class Suite:
    """A JUnit test suite: one test file."""

    name: str
    started: str = ""
    cases: list[Case] = field(default_factory=list)

    @property
    def has_failed(self) -> bool:
        return any(case.failures or case.error for case in self.cases)

    def abort(self, problem: str) -> None:
        """Record an error that aborted the test file, on its last test case."""
        if not self.cases:
            self.cases.append(Case("unknown"))
        self.cases[-1].error = problem


def junit_xml(suites: Sequence[Suite]) -> str:
    return f"<testsuites>{''.join(map(_suite, suites))}</testsuites>"


def _suite(suite: Suite) -> str:
    numbers = {
        "tests": len(suite.cases),
        "failures": sum(len(case.failures) for case in suite.cases),
        "errors": sum(bool(case.error) for case in suite.cases),
        "skipped": 0,
    }
    counts = " ".join(f'{name}="{number}"' for name, number in numbers.items())
    head = f"<testsuite name={quoteattr(suite.name)} {counts} timestamp={quoteattr(suite.started)}>"
    return f"{head}{''.join(map(_case, suite.cases))}</testsuite>"


def _case(case: Case) -> str:
    failures = "".join(f"<failure>{escape(failure)}</failure>" for failure in case.failures)
    error = f"<error>{escape(case.error)}</error>" if case.error else ""
    return f"<testcase name={quoteattr(case.name)}>{failures}{error}</testcase>"
