"""The RBAC rights that workloads and other subjects lose. All are notes: a right may be unused."""

import re
from collections.abc import Iterable, Iterator
from functools import cache, partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.apiserver.authz.rules import Grant, Rule, parse, uncovered
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import Container
from sextant._tools.diagnosis.rules import rbac
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, next_pods
from sextant._tools.plan.consequences.harm.settings import flags_of
from sextant._tools.plan.report import Unchecked

_GROUP = "rbac.authorization.k8s.io"
_KINDS = ("Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding")
_LEADER_ELECTION = re.compile(r"--(enable-)?leader-elect(ion)?")
_CLOUD_IDENTITIES = (
    "eks.amazonaws.com/role-arn",
    "iam.gke.io/gcp-service-account",
    "azure.workload.identity/client-id",
)
_LEASE = Grant("create", "coordination.k8s.io", "leases")


def check(comparison: Comparison) -> Iterator[Harm]:
    before = comparison.before
    after = comparison.after
    is_written = any(ref.group == _GROUP for ref in comparison.written)
    losses = cache(partial(_account_losses, comparison))
    for one in comparison.workloads if is_written else comparison.revisions:
        if not one.old or one.ref.kind == "Job" or not _has_token(before, one.old):
            continue
        old = _account(one.old)
        new = _account(one.new)
        if lost := losses(old, new):
            runs_as = f"It runs as {new}" + (f" instead of {old}." if old != new else ".")
            yield harm("rights", one.ref, f"loses the right to {_summary(lost)}", runs_as)
        elif not _has_token(after, one.new) and rbac.own_bindings(after, new):
            message = f"automountServiceAccountToken is now false, so it cannot use the rights of {new}"
            yield harm("rights", one.ref, message)
    yield from (harm("rights", *fault) for fault in comparison.new_faults(_election_without_lease))
    yield from _ungranted_kinds(comparison)
    yield from _cloud_identities(comparison)
    if is_written:
        yield from comparison.newly(_dangling_bindings)
        yield from _other_subjects(comparison)


def unchecked(comparison: Comparison) -> Iterator[Unchecked]:
    for ref in comparison.written:
        if ref.group == _GROUP and not _is_readable(comparison.before, ref.namespace or None):
            yield Unchecked("lost rights", "roles and their bindings could not be read", ref)
            return


def _is_readable(state: State, namespace: str | None) -> bool:
    is_local_read = namespace is None or all(state.has_read(kind, namespace) for kind in _KINDS[:2])
    return is_local_read and all(map(state.has_read, _KINDS[2:]))


def _account(pod: JSONObject) -> ObjectRef:
    return ObjectRef("ServiceAccount", meta.namespace(pod), pod["spec"].get("serviceAccountName") or "default")


def _has_token(state: State, pod: JSONObject) -> bool:
    field = "automountServiceAccountToken"
    is_mounted = pod["spec"].get(field, (state.find(_account(pod)) or {}).get(field, True))
    sources = (one for volume in pod["spec"]["volumes"] for one in (volume.get("projected") or {}).get("sources") or ())
    return bool(is_mounted) or any("serviceAccountToken" in source for source in sources)


def _rules(state: State, bindings: Iterable[JSONObject]) -> dict[str, list[Rule]]:
    """Return the rules by the namespace in which they hold; "" stands for all."""
    return group((meta.namespace(one), rule) for one in bindings for rule in parse(rbac.rules_of(state, one)))


def _account_losses(comparison: Comparison, old: ObjectRef, new: ObjectRef) -> list[str]:
    before = comparison.before
    after = comparison.after
    return list(_losses(_rules(before, rbac.all_bindings(before, old)), _rules(after, rbac.all_bindings(after, new))))


def _losses(had: dict[str, list[Rule]], has: dict[str, list[Rule]]) -> Iterator[str]:
    if had == has:
        return
    for namespace, rules in sorted(had.items()):
        scope = f"in {namespace}" if namespace else "cluster-wide"
        try:
            grants = uncovered([*has.get("", ()), *has.get(namespace, ())], rules)
        except ValueError:
            yield f"do some of what its former rules, too many to compare, allowed {scope}"
            continue
        verbs = group(sorted({(_target(grant), grant.verb) for grant in grants if not _is_retired(grant)}))
        for actions, targets in group(("/".join(found), target) for target, found in verbs.items()).items():
            yield f"{actions} {listing(targets, 12)} {scope}"


def _is_retired(grant: Grant) -> bool:
    return grant.group == "extensions" or grant.resource == "podsecuritypolicies"


def _target(grant: Grant) -> str:
    resource = f"{grant.resource}.{grant.group}" if grant.group else grant.resource
    return grant.url or (f"{resource} named {grant.name}" if grant.name else resource)


def _summary(losses: list[str]) -> str:
    return "; ".join(losses[:8]) + ("; and more" if len(losses) > 8 else "")


def _other_subjects(comparison: Comparison) -> Iterator[Harm]:
    """Report users, groups, and the accounts that no known workload has, such as those of operators' pods."""
    before = comparison.before
    after = comparison.after
    judged = {_account(pod) for pod in before.derived(next_pods).values()}
    for (kind, name), bindings in before.derived(rbac.bindings_by_subject).items():
        match name.split(":"):
            case ["system", "serviceaccount", namespace, account]:
                ref = ObjectRef("ServiceAccount", namespace, account)
                if ref in judged or after.lacks(ref.kind, namespace, account):
                    continue
            case _:
                ref = ObjectRef(kind, "", name, _GROUP)
        remaining = after.derived(rbac.bindings_by_subject).get((kind, name), ())
        if lost := list(_losses(_rules(before, bindings), _rules(after, remaining))):
            yield harm("rights", ref, f"loses the right to {_summary(lost)}")


def _cloud_identities(comparison: Comparison) -> Iterator[Harm]:
    """Report a changed account whose cloud identity does not change with it. The cloud trusts an account by name."""
    for one in comparison.revisions:
        old = _account(one.old or one.new)
        new = _account(one.new)
        had = meta.annotations(comparison.before.find(old) or {})
        has = meta.annotations(comparison.after.find(new) or {})
        if old == new:
            continue
        for key in _CLOUD_IDENTITIES:
            if key in had and has.get(key, had[key]) == had[key]:
                message = f"runs as {new} instead of {old}, whose cloud identity ({key}) may trust only the old name"
                yield harm("rights", one.ref, message)


def _dangling_bindings(state: State) -> Iterator[Harm]:
    for binding in (*state.all("RoleBinding"), *state.all("ClusterRoleBinding")):
        ref = ObjectRef.of(binding)
        role = rbac.role_of(binding)
        if state.lacks(role.kind, role.namespace, role.name):
            yield harm("rights", ref, f"it grants nothing: {role} does not exist")
        subjects = [ObjectRef.named_by(subject, ref.namespace) for subject in binding.get("subjects") or ()]
        if subjects and all(state.lacks(one.kind, one.namespace, one.name) for one in subjects):
            yield harm("rights", ref, f"it grants nothing: there is no {subjects[0]} in {subjects[0].namespace}")


def _ungranted_kinds(comparison: Comparison) -> Iterator[Harm]:
    """Report a new CRD that no upgraded operator of its API group has any right to."""
    before = comparison.before
    after = comparison.after
    added = [ref for ref in comparison.written if ref.kind == "CustomResourceDefinition" and not before.find(ref)]
    by_group = group(
        (api_group, (one.ref, rule))
        for one in (comparison.revisions if added and before.has_read("CustomResourceDefinition") else ())
        if one.old
        for rules in _rules(after, rbac.own_bindings(after, _account(one.new))).values()
        for rule in rules
        for api_group in rule.groups
    )
    for ref in added:
        plural, _, api_group = ref.name.partition(".")
        holders = by_group.get(api_group, [])
        if holders and all(rule.resources.isdisjoint((plural, "*")) for _, rule in holders):
            yield harm("rights", holders[0][0], f"has rights in {api_group}, but none to the new resource {plural}")


def _election_without_lease(state: State, container: Container) -> Iterator[str]:
    account = _account(container.pod)
    for name, value in flags_of(container):
        if _LEADER_ELECTION.fullmatch(name) and value != "false" and _is_readable(state, ""):
            scopes = _rules(state, rbac.all_bindings(state, account)).values()
            if not any(rule.covers(_LEASE) or "leases" in rule.resources for rules in scopes for rule in rules):
                yield f"it has the flag {name}, but {account} has no right to leases"
