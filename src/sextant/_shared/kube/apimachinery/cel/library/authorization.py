"""The CEL authorizer library.

Example: ``authorizer.group('apps').resource('deployments').check('create').allowed()``. The variable ``authorizer`` is
an ``Authorizer`` that wraps the deciding function.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Final, NamedTuple

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.standard import text_cost
from sextant._shared.kube.apimachinery.cel.step_costs import NEW_LIST, NEW_OBJECT
from sextant._shared.kube.apimachinery.cel.values import EvaluationError

AUTHORIZATION: Final = Library()
define = AUTHORIZATION.define
KIND: Final = "kubernetes.authorization.Authorizer"
PATH: Final = "kubernetes.authorization.PathCheck"
GROUP: Final = "kubernetes.authorization.GroupCheck"
RESOURCE: Final = "kubernetes.authorization.ResourceCheck"
DECISION: Final = "kubernetes.authorization.Decision"
CHECK_COST: Final = 350_000


class Verdict(NamedTuple):
    """An authorizer's decision."""

    is_allowed: bool
    reason: str = ""
    error: str = ""


type Decide = Callable[[Mapping[str, Any]], Verdict]
"""The authorization callback behind the CEL ``authorizer``.

It receives the request attributes (verb, path or resource, ...); ``service_account`` is "namespace:name".
"""


@dataclass(frozen=True, slots=True)
class Authorizer:
    """The CEL ``authorizer`` value, for the requesting user or a service account."""

    decide: Decide
    attributes: Mapping[str, Any] = field(default_factory=dict)
    cel_type: ClassVar[str] = KIND


@dataclass(frozen=True, slots=True)
class PendingCheck:
    """An authorization check under construction, before ``check()`` is called."""

    authorizer: Authorizer
    attributes: Mapping[str, Any]
    cel_type: str

    def narrowed(self, cel_type: str, **attributes: str) -> PendingCheck:
        return replace(self, attributes={**self.attributes, **attributes}, cel_type=cel_type)


@dataclass(frozen=True, slots=True)
class Decision:
    """The result of an authorization check."""

    verdict: Verdict
    cel_type: ClassVar[str] = DECISION


def _named(value: str, what: str) -> str:
    if not value.strip():
        raise EvaluationError(f"{what} must not be empty")
    return value


@define(f"({KIND}).path(string) {PATH}")
def path(one: Authorizer, value: str) -> PendingCheck:
    return PendingCheck(one, {**one.attributes, "path": _named(value, "path")}, PATH)


@define(f"({KIND}).group(string) {GROUP}")
def group(one: Authorizer, value: str) -> PendingCheck:
    return PendingCheck(one, {**one.attributes, "group": value}, GROUP)


@define(f"({KIND}).serviceAccount(string,string) {KIND}")
def service_account(one: Authorizer, namespace: str, name: str) -> Authorizer:
    return replace(one, attributes={"service_account": f"{namespace}:{name}"})


@define(f"({GROUP}).resource(string) {RESOURCE}")
def resource(one: PendingCheck, value: str) -> PendingCheck:
    return one.narrowed(RESOURCE, resource=_named(value, "resource"))


@define(f"({RESOURCE}).subresource(string) {RESOURCE}")
def subresource(one: PendingCheck, value: str) -> PendingCheck:
    return one.narrowed(RESOURCE, subresource=value)


@define(f"({RESOURCE}).namespace(string) {RESOURCE}")
def namespace(one: PendingCheck, value: str) -> PendingCheck:
    return one.narrowed(RESOURCE, namespace=value)


@define(f"({RESOURCE}).name(string) {RESOURCE}")
def name(one: PendingCheck, value: str) -> PendingCheck:
    return one.narrowed(RESOURCE, name=value)


def _selector_cost(_: PendingCheck, selector: str) -> int:
    most_requirements = (len(selector) + 1) // 2
    return NEW_LIST + text_cost(selector) + most_requirements * (NEW_LIST + NEW_OBJECT)


@define(
    f"({RESOURCE}).fieldSelector(string) {RESOURCE}",
    f"({RESOURCE}).labelSelector(string) {RESOURCE}",
    cost=_selector_cost,
)
def selector(one: PendingCheck, _value: str) -> PendingCheck:
    """Implement ``fieldSelector()`` and ``labelSelector()`` of an authorization check as no-ops.

    No authorizer in this server grants more with a selector than without.
    """
    return one


@define(f"({PATH}).check(string) {DECISION}", f"({RESOURCE}).check(string) {DECISION}", cost=lambda *_: CHECK_COST)
def check(one: PendingCheck, verb: str) -> Decision:
    return Decision(one.authorizer.decide({**one.attributes, "verb": verb}))


@define(f"({DECISION}).allowed() bool")
def allowed(one: Decision) -> bool:
    return one.verdict.is_allowed


@define(f"({DECISION}).reason() string")
def reason(one: Decision) -> str:
    return one.verdict.reason


@define(f"({DECISION}).errored() bool")
def errored(one: Decision) -> bool:
    return bool(one.verdict.error)


@define(f"({DECISION}).error() string")
def error(one: Decision) -> str:
    return one.verdict.error
