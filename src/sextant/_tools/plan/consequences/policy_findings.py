"""Turns the policies' verdicts on a rehearsal into the plan's problems and gaps."""

from collections.abc import Collection, Iterator, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.admission_inputs import unreadable_parameters
from sextant._tools.plan.consequences import next_pods
from sextant._tools.plan.consequences.admission_requests import Requests
from sextant._tools.plan.consequences.transition import POLICY_ENGINE_DOMAINS, Transition
from sextant._tools.plan.consequences.unchecked import ENFORCING_POLICIES
from sextant._tools.plan.names import located
from sextant._tools.plan.policies.judge import Judge, Objection
from sextant._tools.plan.policies.matching import matches_constraints
from sextant._tools.plan.policies.model import Inventory, Request, UndecidedError
from sextant._tools.plan.report import Entry, Unchecked


async def check(client: RestClient, transition: Transition) -> None:
    """Add the findings to ``transition.applied``. ``client`` is the copy's. The change's own policies count."""
    source = transition.source
    applied = transition.applied
    bindings = list(unreadable_parameters(source))
    changes_policies = any(ref.group.endswith(POLICY_ENGINE_DOMAINS) for ref in applied.written)
    has_engine = any(resource.group.endswith(POLICY_ENGINE_DOMAINS) for resource in [*source.served, *source.objects])
    if not transition.touched or not (bindings or changes_policies or has_engine):
        return
    inventory = Inventory(source, _written(transition))
    judge = Judge(inventory)
    requests = Requests(transition)
    applied.evaluated_webhooks |= judge.evaluated_webhooks
    if not judge.rules and not bindings:
        return

    made = list(requests.made())
    pods = await next_pods.admitted(client, transition, is_everywhere=changes_policies)
    future = [requests.about(pod, None, workload) for workload, pod in pods.items()]
    objections = await judge.objections([*made, *future])
    bystanders = [request for request in future if request.subject not in applied.written]
    objections = await _without_existing(objections, bystanders, Inventory(source, {}))
    objections = [_doubting_placeholders(one, applied.placeholders) for one in objections]

    applied.problems += _problems(objections)
    applied.not_checked += _gaps(objections)
    for policy, binding in bindings:
        if any(_may_match(policy, binding, request, inventory) for request in [*made, *future]):
            reason = (
                f"The parameters of the admission policy {meta.name(policy)} could not be read: it was not applied."
            )
            applied.not_checked.append(Unchecked("admission policies", reason))


def _written(transition: Transition) -> dict[ObjectRef, JSONObject | None]:
    written: dict[ObjectRef, JSONObject | None] = {}
    for _, new, obj in transition.written:
        written[ObjectRef.of(obj)] = new if new and not meta.deletion_timestamp(new) else None
    return written


async def _without_existing(
    objections: list[Objection], bystanders: Sequence[Request], before: Inventory
) -> list[Objection]:
    """Return the objections without those that the former policies raised too, about workloads that are not written."""
    contested = {one.request for one in objections}.intersection(bystanders)
    if not contested:
        return objections
    former = group(((one.rule.ref, one.request), one) for one in await Judge(before).objections(list(contested)))

    def existed(objection: Objection) -> bool:
        for one in former.get((objection.rule.ref, objection.request), ()):
            has_same_cause = one.rule.definition == objection.rule.definition and one.mutation == objection.mutation
            if one.text == objection.text and (objection.certain or has_same_cause):
                return True
        return False

    return [one for one in objections if not existed(one)]


def _doubting_placeholders(objection: Objection, placeholders: Collection[str]) -> Objection:
    """Make a refusal uncertain if the object or the policy has a stand-in for a variable that cannot be read."""
    if objection.certain and placeholders:
        text = str([objection.request.latest, objection.rule.definition])
        if any(placeholder in text for placeholder in placeholders):
            reason = f"it does here, perhaps only for a variable's placeholder: {objection.text}"
            return objection._replace(text=reason, certain=False)
    return objection


def _problems(objections: Sequence[Objection]) -> Iterator[Entry]:
    """Yield one problem for each object. A workload that is refused itself gets no second one for its pods."""
    refusals = group((one.request.subject, one) for one in objections if one.certain)
    for subject, found in refusals.items():
        direct = [one for one in found if ObjectRef.of(one.request.latest) == subject]
        refusing = {one.rule.ref for one in direct}
        shown = [*direct, *(one for one in found if one.rule.ref not in refusing)]
        details = tuple(sorted({f"{located(one.rule.ref)}: {one.text}" for one in shown}))
        if direct:
            yield Entry("refused", subject, "refused (policy)", details)
        else:
            yield Entry("pods", subject, "its new pods will be refused (policy)", details)


def _gaps(objections: Sequence[Objection]) -> Iterator[Unchecked]:
    refused = {(one.rule.ref, one.request.subject) for one in objections if one.certain}
    doubts = (one for one in objections if (one.rule.ref, one.request.subject) not in refused)
    subjects = group(((one.rule.ref, one.text), located(one.request.subject)) for one in doubts)
    for (policy, reason), names in sorted(subjects.items()):
        yield Unchecked(ENFORCING_POLICIES, f"it may refuse {listing(sorted(names), 3)}: {reason}", policy)


def _may_match(policy: JSONObject, binding: JSONObject, request: Request, inventory: Inventory) -> bool:
    """Whether one of Kubernetes' own admission policies would judge the request through this binding."""
    scopes = (policy["spec"].get("matchConstraints"), binding["spec"].get("matchResources"))
    try:
        return all(matches_constraints(scope or {}, request, inventory) for scope in scopes)
    except UndecidedError:
        return True
