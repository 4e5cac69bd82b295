"""Follows the references of custom resources, from and to the objects that a change writes.

- From a written custom resource: each new reference must lead somewhere. If it cannot be followed, it is a gap.
- To a deleted or edited object: no remaining custom resource may lose what it names or selects.
- Through a Secret that an operator makes: its users must not lose it, or a key of it.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import required_references
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import closest, label_text, listing
from sextant._tools.plan import gaps
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.consequences.harm.comparison import next_pods
from sextant._tools.plan.consequences.not_run import Producers
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.custom.references import Named, ReferenceFinder, Selected
from sextant._tools.plan.deployers import not_rendered
from sextant._tools.plan.made_secrets import made_secret
from sextant._tools.plan.report import Entry, Report, Unchecked

_TRANSIENT = ("ControllerRevision", "EndpointSlice", "Endpoints", "Event", "ReplicaSet")
_OFTEN_MADE = ("Secret", "ConfigMap", "PersistentVolumeClaim", "ServiceAccount", "Service")
"""The kinds of which a custom resource may name an object in order to have it created."""


class _Objects:
    """All objects of one state, custom resources included."""

    def __init__(self, objects: Iterable[JSONObject]) -> None:
        self.all = [obj for obj in objects if obj["kind"] not in _TRANSIENT and not meta.deletion_timestamp(obj)]
        self.custom = [obj for obj in self.all if _is_referrer(obj)]
        self._by_name = group(((obj["kind"], meta.name(obj)), obj) for obj in self.all)
        self.made = {one.ref: one.keys for one in map(made_secret, self.custom) if one}
        """The Secrets that operators make, with the keys that they surely have."""

    def target(self, named: Named) -> JSONObject | None:
        """Return the object that the reference names, or None.

        Without its CRD, a kind such as ClusterIssuer may have been given a namespace by kustomize.
        """
        is_anywhere = not named.namespace or (named.kind.startswith("Cluster") and named.kind != "Cluster")
        for obj in self._by_name.get((named.kind, named.name), ()):
            ref = ObjectRef.of(obj)
            is_in_group = ref.group == named.group or (named.group is None and _may_be_meant(named, ref))
            if is_in_group and (is_anywhere or ref.namespace in ("", named.namespace)):
                return obj
        return None

    def lack(self, named: Named) -> str:
        """Return what is wrong with the target of a reference, or ""."""
        obj = self.target(named)
        if named.kind == "Secret" and any(_is_target(named, ref) for ref in self.made):
            return ""
        if obj is None:
            return "does not exist"
        if named.key and not any(named.key in (obj.get(part) or ()) for part in ("data", "binaryData")):
            return f"has no key {named.key}"
        if named.port and not is_custom(ObjectRef.of(obj).group) and obj["spec"].get("type") != "ExternalName":
            ports = {str(port.get(field)) for port in obj["spec"].get("ports") or () for field in ("name", "port")}
            return "" if str(named.port) in ports else f"has no port {named.port}"
        return ""

    def names_like(self, named: Named) -> Iterator[str]:
        near = (obj for obj in self.all if obj["kind"] == named.kind and meta.namespace(obj) in ("", named.namespace))
        return map(meta.name, near)

    def selects_any(self, selected: Selected, selecting: ObjectRef) -> bool:
        """Whether a selector matches any object other than the one that has it.

        A selector may be for any kind and namespace. A workload's own labels say nothing about its pods.
        """
        candidates = min((self._by_label.get(label, []) for label in selected.labels), key=len)
        return any(
            set(selected.labels) <= meta.labels(obj).items() and ObjectRef.of(obj) != selecting for obj in candidates
        )

    @cached_property
    def _by_label(self) -> dict[tuple[str, str], list[JSONObject]]:
        others = (obj for obj in self.all if ObjectRef.of(obj).group != "apps")
        return group((label, obj) for obj in others for label in meta.labels(obj).items())


def _is_referrer(obj: JSONObject) -> bool:
    """Whether a custom resource's references are checked.

    They are not if an operator has made it, if it is a finished run, or if it deploys others.
    """
    ref = ObjectRef.of(obj)
    if not is_custom(ref.group) or meta.controller_of(obj) or not_rendered(ref):
        return False
    return not (isinstance(status := obj.get("status"), dict) and status.get("completionTime"))


def _may_be_meant(named: Named, ref: ObjectRef) -> bool:
    """Whether a reference without a group may mean the object ``ref``.

    A built-in kind wins over a custom one of its name.
    """
    return named.kind not in _OFTEN_MADE or not ref.group


def _is_target(named: Named, ref: ObjectRef) -> bool:
    return (named.kind, named.name) == (ref.kind, ref.name) and named.namespace in ("", ref.namespace)


def check(transition: Transition, report: Report) -> None:
    """Report the references of custom resources that the change breaks.

    Call it after the other checks. What they have found to fail is not reported again.
    """
    if any(is_custom(resource.group) for resource in transition.source.objects) or any(
        is_custom(ref.group) for ref in transition.applied.written
    ):
        _Follower(transition, report).check()


class _Follower:
    def __init__(self, transition: Transition, report: Report) -> None:
        self._transition = transition
        self._report = report
        self._failing = {entry.object for entry in report.problems}
        self._noted = {entry.object for entry in report.notes if entry.category in ("endpoints", "downtime")}
        self._producers = Producers(transition)
        copied = [obj for objects in transition.source.objects.values() for obj in objects]
        self._before = _Objects(copied)
        kept = (obj for obj in copied if meta.uid(obj) not in transition.net)
        self._after = _Objects([*kept, *(update.new for update in transition.net.values() if update.new)])
        self._former = {ObjectRef.of(obj): obj for obj in self._before.custom}
        kinds = {(one.group, one.kind) for one in transition.source.served}
        kinds |= {(ref.group, ref.kind) for ref in transition.applied.written}
        self._kinds = group((api_group, (kind.lower(), kind)) for api_group, kind in kinds)

    def check(self) -> None:
        edited = [old for old, _, _ in self._transition.net.values() if old and old["kind"] not in _TRANSIENT]
        names = {meta.name(obj) for obj in edited if obj["kind"] != "Pod"}
        names |= {ref.name for ref in self._before.made.keys() - self._after.made.keys()}
        labels = {key for obj in edited for key in meta.labels(obj)}
        for obj in self._after.custom:
            ref = ObjectRef.of(obj)
            is_concerned = ref in self._transition.applied.written or _mentions(obj, names | labels)
            if is_concerned and ref not in self._failing:
                self._check_object(ref, obj)
        self._report.problems += dict.fromkeys(self._users_of_made_secrets())

    def _references(self, obj: JSONObject) -> ReferenceFinder:
        kinds = dict(self._kinds.get(ObjectRef.of(obj).group, ()))
        return ReferenceFinder(obj, self._transition.schema_of(obj) or {}, kinds)

    def _check_object(self, ref: ObjectRef, obj: JSONObject) -> None:
        now = self._references(obj)
        former = self._references(self._former.get(ref) or obj | {"spec": None})
        for named in dict.fromkeys(now.named):
            if not named.is_required or not (lack := self._lack_after(named)):
                continue
            if named.kind and not self._before.lack(named):
                self._report_broken(ref, named, lack)
            elif named.is_firm and named not in former.named and ref not in self._transition.applied.followed:
                self._report_dangling(ref, named, lack, former.named)
        if ref in self._noted:
            return
        for selected in now.selected:
            if not self._after.selects_any(selected, ref):
                self._report_idle(ref, selected, former.selected)

    def _lack_after(self, named: Named) -> str:
        """Describe what is wrong with a reference's target after the change, or return "".

        A Secret that nothing makes any more is taken to be gone, though the copy may still have it.
        """
        abandoned = self._before.made.keys() - self._after.made.keys() - self._transition.applied.written.keys()
        if any(_is_target(named, ref) for ref in abandoned):
            return "nothing makes any more"
        return self._after.lack(named) if named.kind else "cannot be followed"

    def _report_broken(self, ref: ObjectRef, named: Named, lack: str) -> None:
        """Report a reference whose target was in order before the change, and is not afterwards."""
        former = self._before.target(named) or {"metadata": {}}
        if (meta.controller_of(former) or {}).get("name") == ref.name:  # its operator makes it again
            return
        message = (
            f"its {named.path} names {named.kind} {named.name}, which {lack.replace('does not exist', 'is deleted')}"
        )
        doubt = self._producers.of(ObjectRef(named.kind, named.namespace, named.name))
        if named.is_firm and not doubt:
            self._report.problems.append(Entry("setting", ref, message))
        else:
            self._report.notes.append(Entry("setting", ref, message, (doubt,) if doubt else ()))
            self._report.not_checked.append(
                Unchecked(gaps.REFERENCES, f"whether it needs the target of {named.path}", ref)
            )

    def _report_dangling(self, ref: ObjectRef, named: Named, lack: str, former: list[Named]) -> None:
        """Report a new reference whose target was not in order before the change either."""
        is_used = any(replace(one, path=named.path) == named for one in self._earlier_uses(named))
        if is_used and not self._is_known(named):
            return
        if not named.kind:
            self._report.not_checked.append(Unchecked(gaps.REFERENCES, f"its {named.path} cannot be followed", ref))
            return
        similar = closest(named.name, self._after.names_like(named)) if not self._after.target(named) else ""
        hints = (f"There is a {named.kind} named {similar}.",) if similar else ()
        subject = f"its {named.path} names {named.kind} {named.name}"
        if not self._is_known(named):
            reason = " ".join([f"{subject}, which {lack} as far as can be seen here.", *hints])
            self._report.not_checked.append(Unchecked(gaps.REFERENCES, reason, ref))
        elif not is_used and self._must_exist(named, former):
            self._report.problems.append(Entry("setting", ref, f"{subject}, which {lack}", hints))
        else:
            self._report.notes.append(Entry("setting", ref, f"{subject}, which {lack}", hints))
            self._report.not_checked.append(
                Unchecked(gaps.REFERENCES, f"whether an operator creates {named.name}", ref)
            )

    def _earlier_uses(self, named: Named) -> Iterator[Named]:
        users = (obj for obj in self._before.custom if not named.kind or _mentions(obj, [named.name]))
        return (one for obj in users for one in self._references(obj).named)

    def _is_known(self, named: Named) -> bool:
        """Whether the copy can tell if a reference's target exists.

        Without a cluster, it can only for declared Services.
        """
        source = self._transition.source
        if not self._transition.applied.has_cluster:
            return named.kind == "Service" and self._after.target(named) is not None
        served = [one for one in source.served if one.kind == named.kind and named.group in (None, one.group)]
        is_plain_name = "@" not in named.name and "/" not in named.name and "*" not in named.name
        return is_plain_name and bool(served) and all(source.has_seen(one, named.namespace) for one in served)

    def _must_exist(self, named: Named, former: list[Named]) -> bool:
        """Whether a reference's target must exist already, as no operator would create it.

        That is assumed if the field has named an object without an owner before.
        """
        if self._producers.of(ObjectRef(named.kind, named.namespace, named.name)):
            return False
        if named.kind not in _OFTEN_MADE or named.port or self._after.target(named):
            return True
        predecessors = filter(None, (self._before.target(one) for one in former if one.path == named.path))
        return any(not meta.owner_references(obj) for obj in predecessors)

    def _report_idle(self, ref: ObjectRef, selected: Selected, former: list[Selected]) -> None:
        evidence = f"its selector: {label_text(dict(selected.labels))}"
        predecessors = [selected] if selected in former else [one for one in former if one.path == selected.path]
        if any(self._before.selects_any(one, ref) for one in predecessors):
            message = f"its {selected.path} no longer selects anything"
            self._report.notes.append(Entry("endpoints", ref, message, (evidence,)))
        elif selected not in former:
            self._report.not_checked.append(
                Unchecked(gaps.REFERENCES, f"its {selected.path} selects nothing in the copy", ref)
            )

    def _users_of_made_secrets(self) -> Iterator[Entry]:
        """Yield the workloads and Ingresses that lose a Secret or key since its custom resource is edited."""
        written = self._transition.applied.written
        for old, _, obj in self._transition.written:
            maker = ObjectRef.of(obj)
            had = made_secret(old) if old else None
            if not had or written[maker] != "changed" or had.ref in written:
                continue
            has = self._after.made.get(had.ref)
            lost = had.keys - has if has else frozenset()
            for user, key in self._uses_of(had.ref):
                if has is None:
                    yield Entry("setting", user, f"it needs Secret {had.ref.name}, which {maker} no longer makes")
                elif key in lost:
                    yield Entry(
                        "setting", user, f"it needs the key {key}, which {maker} no longer puts into its Secret"
                    )
                elif lost and not key:
                    message = f"it loses {listing(sorted(lost))} of Secret {had.ref.name}, which {maker} makes"
                    self._report.notes.append(Entry("setting", user, message))

    def _uses_of(self, secret: ObjectRef) -> Iterator[tuple[ObjectRef, str]]:
        """Yield the built-in users of a Secret, each with the key that it needs or with "" for all."""
        after = self._transition.after
        for ref, pod in after.derived(next_pods).items():
            yield from ((ref, used.key) for used in required_references(pod) if used.target == secret)
        for ingress in after.in_namespace("Ingress", secret.namespace):
            if any(tls.get("secretName") == secret.name for tls in ingress["spec"].get("tls") or ()):
                yield ObjectRef.of(ingress), ""


def _mentions(obj: JSONObject, words: Iterable[str]) -> bool:
    text = orjson.dumps(obj.get("spec")).decode()
    return any(f'"{word}"' in text for word in words)
