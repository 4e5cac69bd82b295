"""The schema of ``promtool test rules`` files."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import ClassVar, Final

from sextant._shared.promlib.config.fields import Settings
from sextant._shared.promlib.config.scalars import Duration

_NONE: Final = Duration(0)


class StartTime(float):
    """The start timestamp of a rule unit test in Unix seconds, written as a number or as a date."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> StartTime:
        """Parse a rule unit test's start time: Unix seconds, or an ISO 8601 date and time with a time zone.

        Raises:
            ValueError: the text is invalid; the message is promtool's.

        """
        try:
            return cls(text)
        except ValueError:
            pass
        try:
            found = datetime.fromisoformat(text)
        except ValueError:
            found = None
        if found is None or found.tzinfo is None:
            raise ValueError(f'cannot parse "{text}" to a valid timestamp')
        return cls(found.timestamp())


_NO_START: Final = StartTime(0)


class Number(float):
    """A float, including forms such as ``1e3`` that YAML reads as strings."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> Number:
        """Parse a float, including YAML's ``.inf`` and ``.nan``.

        Raises:
            ValueError: the text is not a number.

        """
        try:
            return cls(text.replace(".inf", "inf").replace(".nan", "nan").replace(".NaN", "nan"))
        except ValueError:
            raise ValueError(f"cannot unmarshal !!str `{text}` into float64") from None


_ZERO: Final = Number(0)


@dataclass(slots=True, kw_only=True)
class InputSeries(Settings):
    go_type: ClassVar[str] = "main.series"

    series: str = ""
    values: str = ""


@dataclass(slots=True, kw_only=True)
class ExpectedAlert(Settings):
    go_type: ClassVar[str] = "main.alert"

    exp_labels: dict[str, str] = field(default_factory=dict)
    exp_annotations: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True, kw_only=True)
class AlertTest(Settings):
    go_type: ClassVar[str] = "main.alertTestCase"

    eval_time: Duration = _NONE
    alertname: str = ""
    exp_alerts: list[ExpectedAlert] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class ExpectedSample(Settings):
    """An expected sample. If ``histogram`` is set, ``value`` is ignored."""

    go_type: ClassVar[str] = "main.sample"

    labels: str = ""
    value: Number = _ZERO
    histogram: str = ""


@dataclass(slots=True, kw_only=True)
class ExprTest(Settings):
    go_type: ClassVar[str] = "main.promqlTestCase"

    expr: str = ""
    eval_time: Duration = _NONE
    exp_samples: list[ExpectedSample] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class UnitTestGroup(Settings):
    """A test group: input series, and the expected alerts and query results."""

    go_type: ClassVar[str] = "main.testGroup"

    interval: Duration = _NONE
    input_series: list[InputSeries] = field(default_factory=list)
    alert_rule_test: list[AlertTest] = field(default_factory=list)
    promql_expr_test: list[ExprTest] = field(default_factory=list)
    external_labels: dict[str, str] = field(default_factory=dict)
    external_url: str = ""
    name: str = ""
    start_timestamp: StartTime = _NO_START

    @property
    def last_time(self) -> float:
        """The latest ``eval_time`` of any test."""
        times = [test.eval_time for test in self.alert_rule_test] + [test.eval_time for test in self.promql_expr_test]
        return float(max(times, default=0.0))


@dataclass(slots=True, kw_only=True)
class UnitTestFile(Settings):
    """A rule unit test file."""

    go_type: ClassVar[str] = "main.unitTestFile"

    rule_files: list[str] = field(default_factory=list)
    evaluation_interval: Duration = _NONE
    group_eval_order: list[str] = field(default_factory=list)
    tests: list[UnitTestGroup] = field(default_factory=list)
    fuzzy_compare: bool = False
