"""The programs that would have reacted to the change in the source cluster, but do not run in the copy."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property, partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import phase
from sextant._tools.diagnosis.rules import rbac
from sextant._tools.diagnosis.rules.api_extension import WEBHOOK_KINDS
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.caveats import Caveat, StandingLimit
from sextant._tools.plan.consequences.admission_requests import Requests
from sextant._tools.plan.consequences.transition import ROUTE_GROUPS, Transition
from sextant._tools.plan.gitops.marks import correcting_mark, marks_of
from sextant._tools.plan.names import located
from sextant._tools.plan.policies.expressions import Validations
from sextant._tools.plan.policies.matching import covers, selectors_match
from sextant._tools.plan.policies.model import CREATE, Inventory, Request, UndecidedError, all_hold
from sextant._tools.plan.report import Unchecked

_RBAC_KINDS = ("Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding")
_ROLLOUT_KINDS = ("Canary", "Rollout")
"""They run pods of their own from the template of a workload that they name."""
_MONITORING_KINDS = ("ServiceMonitor", "PodMonitor", "PrometheusRule", "Probe")


def is_configuration(ref: ObjectRef) -> bool:
    """Whether a custom resource is known only to route to or to monitor an application."""
    return (ref.group in ROUTE_GROUPS and ref.kind != "Gateway") or ref.kind in _MONITORING_KINDS


class Producers:
    """The custom resources and Jobs of a change that may create an object which is missing in the copy."""

    def __init__(self, transition: Transition) -> None:
        self._transition = transition
        self._by_word: dict[tuple[str, str], ObjectRef] = {}
        self._by_prefix: dict[tuple[str, str], ObjectRef] = {}
        for old, new, obj in transition.net.values():
            ref = ObjectRef.of(obj)
            text = ""
            if not old and (ref.kind, ref.group) == ("Job", "batch"):
                spec = template_of(obj)["spec"]
                if spec.get("serviceAccountName", "default") != "default":
                    text = str([(one.get("command"), one.get("args")) for one in spec["containers"]])
            elif new and is_custom(ref.group) and not is_configuration(ref):
                if "Secret" in ref.kind or ref.kind == "Certificate":
                    text = f"{ref.name} {obj.get('spec')}"
                elif not old:
                    self._by_prefix[ref.namespace, ref.name] = ref
            self._by_word |= {(ref.namespace, word): ref for word in re.findall(r"[\w.-]+", text)}

    def of(self, missing: ObjectRef) -> str:
        """Return a sentence about what may create the object, or ""."""
        if missing.kind not in ("Secret", "ConfigMap", "Service"):
            return ""
        producer = None if missing.kind == "Service" else self._by_word.get((missing.namespace, missing.name))
        producer = producer or self._remaining_owner(missing)
        if not producer and not self._transition.before.find(missing):
            prefixes = (missing.name.rsplit("-", cut)[0] for cut in range(missing.name.count("-") + 1))
            producer = next(filter(None, (self._by_prefix.get((missing.namespace, one)) for one in prefixes)), None)
        return f"{producer} may provide it, but what acts on that was not run." if producer else ""

    def is_named_by_job(self, missing: ObjectRef) -> bool:
        producer = self._by_word.get((missing.namespace, missing.name))
        return producer is not None and producer.kind == "Job"

    def by_rights(self, missing: ObjectRef) -> str:
        """Return a sentence about a Job or bare pod of the change that may create a new object, or ""."""
        transition = self._transition
        is_new = not transition.before.find(missing) and not transition.after.find(missing)
        if is_new and missing.kind in ("Secret", "ConfigMap"):
            for ref, account in self._started:
                if rbac.may_create(self._rights, account, f"{missing.kind.lower()}s", missing.namespace):
                    return f"{ref} has the right to create it, but its containers were not run."
        return ""

    @cached_property
    def _started(self) -> list[tuple[ObjectRef, ObjectRef]]:
        """The new Jobs and bare pods that could start, with their ServiceAccounts."""
        created = {ObjectRef.of(obj): obj for old, _, obj in self._transition.net.values() if not old}
        started = set()
        for ref, pod in created.items():
            if (ref.kind, ref.group) == ("Pod", "") and phase(pod) in ("Running", "Succeeded"):
                controller = meta.controller_of(pod)
                owner = ObjectRef.named_by(controller, ref.namespace) if controller else ref
                if owner.kind in ("Job", "Pod") and owner in created and not meta.controller_of(created[owner]):
                    account = pod["spec"].get("serviceAccountName") or "default"
                    started.add((owner, ObjectRef("ServiceAccount", ref.namespace, account)))
        return sorted(started)

    @cached_property
    def _rights(self) -> State:
        """The roles and bindings after the change, with those of hooks that have come and gone."""
        transition = self._transition
        passing = (obj for old, new, obj in transition.net.values() if not old and not new)
        lasting = (obj for kind in _RBAC_KINDS for obj in transition.after.all(kind))
        return transition.state_of(obj for obj in (*passing, *lasting) if obj["kind"] in _RBAC_KINDS)

    def _remaining_owner(self, missing: ObjectRef) -> ObjectRef | None:
        """Return the custom resource whose operator would restore a deleted Service."""
        old = self._transition.before.find(missing) if missing.kind == "Service" else None
        if not old or not (controller := meta.controller_of(old)):
            return None
        owner = ObjectRef.named_by(controller, missing.namespace)
        holders = (owner, replace(owner, namespace=""), ObjectRef("Namespace", "", missing.namespace))
        is_deleted = any(self._transition.applied.written.get(ref) == "deleted" for ref in holders)
        is_collected = missing not in self._transition.applied.written
        return owner if is_custom(owner.group) and not is_deleted and not is_collected else None


def not_run(transition: Transition) -> Iterator[Caveat]:
    """Yield the webhooks, operators and other programs that the change concerns, and that the copy lacks."""
    after = transition.after
    yield from map(StandingLimit, _webhooks(transition, WEBHOOK_KINDS))
    owners = (owner for ref in sorted(transition.touched) if (obj := after.find(ref)) for owner in after.owners(obj))
    concerned = (ref for ref in (*sorted(transition.touched), *owners) if ref not in transition.applied.followed)
    for api_group, refs in group((ref.group, ref) for ref in concerned if is_custom(ref.group)).items():
        yield StandingLimit(f"the operator of {api_group}, for {listing(map(located, refs), 3)}")
    yield from _workload_managers(transition)
    yield from map(Caveat, _drift_correctors(transition))


def _drift_correctors(transition: Transition) -> Iterator[str]:
    """Name the owners that undo what kubectl or helm writes. Only a plan of their repository knows what they want."""
    former = (old for old, _, _ in transition.written if old) if not transition.applied.followed else ()
    marked = group((mark, ObjectRef.of(obj)) for obj in former for mark in marks_of(obj))
    copied = (obj for found in transition.source.objects.values() for obj in found) if marked else ()
    for owner in copied:
        if (mark := correcting_mark(owner)) and (refs := marked.get(mark)):
            objects = listing(map(located, sorted(refs)), 3)
            yield f"{located(ObjectRef.of(owner))}, which undoes this for {objects} unless its source changes too"


def validating_webhooks(transition: Transition) -> Iterator[Unchecked]:
    """Yield the webhooks whose only task is to judge such writes as those of the change."""
    return (Unchecked("webhooks", text) for text in _webhooks(transition, ["ValidatingWebhookConfiguration"]))


def _workload_managers(transition: Transition) -> Iterator[Caveat]:
    """Name the autoscalers and Flagger's Canaries that the change concerns."""
    kinds = ("HorizontalPodAutoscaler", "VerticalPodAutoscaler", "ScaledObject", *_ROLLOUT_KINDS)
    copied = (obj for resource, found in transition.source.objects.items() if resource.kind in kinds for obj in found)
    managers = {ObjectRef.of(obj): obj for obj in copied}
    managers |= {ObjectRef.of(obj): new or {} for _, new, obj in transition.written if obj["kind"] in kinds}
    for ref, obj in sorted(managers.items()):
        spec = obj.get("spec") or {}
        if named := spec.get("scaleTargetRef") or spec.get("targetRef") or spec.get("workloadRef"):
            target = ObjectRef.named_by({"kind": "Deployment", **named}, ref.namespace)
            if {ref, target} & transition.touched:
                is_missing = transition.after.lacks(target.kind, target.namespace, target.name)
                shown = f"{target} (missing)" if is_missing else target
                rolls_out = ref.kind in _ROLLOUT_KINDS
                task = f"rolls out {shown} in its own way" if rolls_out else f"scales {shown} by its load"
                text = f"{ref} in {ref.namespace}, which {task}"
                yield Caveat(text) if is_missing or rolls_out else StandingLimit(text)


def _webhooks(transition: Transition, kinds: Iterable[str]) -> Iterator[str]:
    """Name the webhooks that may be called for a write, or for a workload's new pods."""
    configurations = [obj for kind in kinds for obj in transition.after.all(kind)]
    if not configurations:
        return
    samples = (transition.net[min(one.created)].latest for one in transition.turnovers.values() if one.created)
    about = Requests(transition).about
    requests = [about(pod, None, ObjectRef.of(pod)) for pod in samples]
    for old, new, obj in transition.written:
        ref = ObjectRef.of(obj)
        if not old and not new:  # it has come and gone
            requests += (about(obj, None, ref), about(None, obj, ref))
            continue
        is_held = old and new and meta.deletion_timestamp(new) and transition.applied.written.get(ref) == "deleted"
        requests.append(about(None if is_held else new, old, ref))  # a finalizer does not make a DELETE an UPDATE
    namespaces = {ObjectRef.of(obj): obj for obj in transition.after.all("Namespace")}
    inventory = Inventory(replace(transition.source, objects={}), dict(namespaces))
    for configuration in configurations:
        power = "change or refuse" if configuration["kind"].startswith("Mutating") else "refuse"
        for webhook in configuration.get("webhooks") or ():
            if webhook["name"] in transition.applied.evaluated_webhooks:
                continue
            matched = [
                "new pods" if (one.resource.kind, one.operation) == ("Pod", CREATE) else located(one.subject)
                for one in _calls(webhook, requests, inventory)
            ]
            if matched:
                yield f"webhook {webhook['name']}, which may {power} {listing(sorted(matched), 3)}"


def _calls(webhook: JSONObject, requests: Iterable[Request], inventory: Inventory) -> Iterator[Request]:
    """Yield the requests that a webhook's rules, selectors and match conditions do not rule out."""
    conditions = Validations({"matchConditions": webhook.get("matchConditions")})
    for request in requests:
        other_versions = () if webhook.get("matchPolicy") == "Exact" else _versions(webhook)
        if not covers(webhook.get("rules") or (), request, other_versions):
            continue
        tests = [partial(selectors_match, webhook, request, inventory)]
        if webhook.get("matchConditions"):
            tests.append(partial(conditions.applies, request, inventory))
        try:
            if all_hold(tests):
                yield request
        except UndecidedError:
            yield request


def _versions(webhook: JSONObject) -> list[str]:
    """Return the versions of a webhook's rules, to which the cluster may convert a request."""
    return [version for rule in webhook.get("rules") or () for version in rule.get("apiVersions") or ()]
