"""What changed shortly before a failure: in a workload, in an object that it uses, or in a Service that it calls.

The evidence states the order of events, not that the change is the cause. It comes from the API server's history, or
where there is none, from revisions and field managers.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec
from msgspec import structs

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.secrets import mentions_secret
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Change, FieldChange, diff_lines
from sextant._shared.kube.kinds.projects import DEFINITION_PREFIX, FIELD_MANAGER
from sextant._shared.kube.kinds.workloads.diff import template_diff
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.calls import called_services
from sextant._tools.diagnosis.findings import Evidence, Fact, Finding, ObjectRef, Weight
from sextant._tools.diagnosis.pods import containers, references
from sextant._tools.diagnosis.rule import Trait
from sextant._tools.diagnosis.services import selected_workloads
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import ago, kubectl, shorten, span_of_time

_WINDOW_SECONDS = 3600
_MAX_DIFFERENCES = 4
_INSTRUMENTATION = re.compile(r"instrumentation\.opentelemetry\.io/|env\[OTEL_BSP_SCHEDULE_DELAY\]")
_BOOKKEEPING = re.compile(
    r'\["(sextant\.dev/(revision|config-hash|anonymous-volumes)"|(sync|sources|debug)\.sextant\.dev/)'
)
_REFERENCES = (".image", ".name", "Name", ".key", "Path")
_STAMP = re.compile(r"(?i)metadata\.annotations\b.*(restart|checksum|hash|sha\d|rollme|timestamp|reload)")
_UNDO = "if this is the cause, to undo it:"
_MAX_CHANGES = 3
_MAX_FACT_LINES = 2
_MAX_DIFF_LINES = 8
_SAME_STEP_SECONDS = 120
_ROLLED_OUT = ("Deployment", "StatefulSet", "DaemonSet")
_WORKLOADS = (*_ROLLED_OUT, "CronJob", "Job")


def changes_before(snapshot: Snapshot, finding: Finding, traits: Trait) -> Iterator[Evidence]:
    """Yield the last change before the trouble, and those that came with it, newest first, each with its diff."""
    if snapshot.changes is None:
        return _inferred(snapshot, finding, traits)
    return described(snapshot, finding, traits, last_step(snapshot, finding, traits))


def changes_of(snapshot: Snapshot, refs: Iterable[ObjectRef]) -> list[Change]:
    """Return the recorded changes to some objects, oldest first."""
    by_object = snapshot.derived(_changes_by_object)
    return sorted((one for ref in set(refs) for one in by_object.get(ref, ())), key=lambda change: change.time)


def candidates(snapshot: Snapshot, finding: Finding, traits: Trait) -> list[Change]:
    """Return the recorded changes that could explain a finding, however long before it they came, oldest first."""
    by_object = snapshot.derived(_changes_by_object)
    created = _creation_of_pods(snapshot, finding)
    end = finding.since or snapshot.now
    installed = _installation_time(snapshot, finding)
    changes = [
        change
        for ref in (_related(snapshot, finding, traits) if by_object else ())
        for change in _without_predecessors(snapshot.find(ref), by_object.get(ref, []), installed)
        if change.unix_time <= end + 1 and _is_telling(change, created)
    ]
    return sorted(map(_without_bookkeeping, changes), key=lambda change: change.time)


def last_step(snapshot: Snapshot, finding: Finding, traits: Trait) -> list[Change]:
    """Return the last change shortly before a finding, and those that came with it, newest first."""
    end = finding.since or snapshot.now
    created = _creation_of_pods(snapshot, finding)
    changes = [
        change
        for change in reversed(candidates(snapshot, finding, traits))
        if change.unix_time >= end - _WINDOW_SECONDS or abs(created - change.unix_time) < _SAME_STEP_SECONDS
    ]
    changes = [change for change in changes if not _is_restart(change.fields)] or changes
    return [one for one in changes[:_MAX_CHANGES] if changes[0].unix_time - one.unix_time <= _SAME_STEP_SECONDS]


def described(snapshot: Snapshot, finding: Finding, traits: Trait, changes: Sequence[Change]) -> Iterator[Evidence]:
    """Yield each change with its diff, and with the step that undoes it if the failing workload runs with it."""
    for change in changes:
        seconds = (finding.since or snapshot.now) - change.unix_time
        when = f"{span_of_time(seconds)} before this began" if finding.since else ago(seconds)
        lines = _diff(change)
        text = [f"{when}, {shorten(change.summary, 400)}", *(line[:240] for line in lines[:_MAX_DIFF_LINES])]
        if len(lines) > _MAX_DIFF_LINES:
            text.append(f"and {len(lines) - _MAX_DIFF_LINES} more lines")
        if Trait.NO_UNDO not in traits and _is_suspect(snapshot, finding, change):
            text.append(f"{_UNDO} {undo_step(snapshot, change, finding)}")
        yield Evidence("change", "\n".join(text), subject_of(change))


def change_fact(change: Change) -> Fact:
    """Return a change with the first lines that it has added, or else removed."""
    lines = _diff(change)
    changed = [line for line in lines if line.startswith(("+", "~")) and not line.endswith(":")]
    changed = changed or [line for line in lines if line.startswith("-")]
    more = " …" if len(changed) > _MAX_FACT_LINES else ""
    detail = ": " + "; ".join(shorten(line, 120) for line in changed[:_MAX_FACT_LINES]) + more if changed else ""
    summary = shorten(change.summary, 400)
    return Fact(change.unix_time, "change", summary + detail, subject_of(change), "", Weight.FAULT, summary)


def undo_step(snapshot: Snapshot, change: Change, finding: Finding) -> str:
    """Return the commands that take back an update. A rollout's undo leaves ConfigMaps and Secrets as they are."""
    ref = subject_of(change)
    if change.kind in ("ConfigMap", "Secret"):
        return _undo_edit(ref, finding)
    rollouts = [one for one in changes_of(snapshot, [ref]) if _is_rollout(one)]
    is_last_rollout = rollouts and (rollouts[-1].id, rollouts[-1].time) == (change.id, change.time)
    return kubectl("rollout undo" if is_last_rollout else "edit", ref)


def _undo_edit(configuration: ObjectRef, finding: Finding) -> str:
    restart = f", then {kubectl('rollout restart', finding.object)}" if finding.object.kind in _ROLLED_OUT else ""
    return f"restore the earlier value with {kubectl('edit', configuration)}{restart}"


def _diff(change: Change) -> list[str]:
    return list(diff_lines(change)) if change.operation == "update" else []


def _creation_of_pods(snapshot: Snapshot, finding: Finding) -> float:
    pods = snapshot.pods_among(finding.affected[:100])
    return snapshot.now - max((snapshot.age_of(pod) for pod in pods), default=0)


def _is_suspect(snapshot: Snapshot, finding: Finding, change: Change) -> bool:
    """Whether a change is the failing workload's last rollout, or the last edit of configuration that it has read."""
    ref = subject_of(change)
    later = [one for one in changes_of(snapshot, [ref]) if one.time > change.time]
    if _is_rollout(change):
        return ref == finding.object and not _is_restart(change.fields) and not any(map(_is_rollout, later))
    if change.kind not in ("ConfigMap", "Secret") or change.operation != "update" or later:
        return False
    pods = snapshot.pods_among(finding.affected[:100])
    users = (pod for pod in pods if any(used.target == ref for used in references(pod)))
    runs = ((one.running or one.last_exit).get("startedAt") for pod in users for one in containers(pod))
    return finding.object.kind in _WORKLOADS and any(snapshot.time_of(run) + 1 >= change.unix_time for run in runs)


def _without_bookkeeping(change: Change) -> Change:
    """Return the change without the fields that ``sextant dev`` sets for itself."""
    fields = (field for field in change.fields if not _BOOKKEEPING.search(field.path))
    if change.manager == "sextant-dev":
        fields = (field for field in fields if not _INSTRUMENTATION.search(field.path))
    return structs.replace(change, fields=tuple(fields))


def _installation_time(snapshot: Snapshot, finding: Finding) -> float:
    """Return when the oldest of the finding's object and its failing workloads was created; 0 if none exists."""
    refs = (finding.object, *(ref for ref in finding.affected if ref.kind in _WORKLOADS))
    ages = [snapshot.age_of(obj) for obj in filter(None, map(snapshot.find, refs))]
    return snapshot.now - max(ages) if ages else 0


def _without_predecessors(obj: JSONObject | None, changes: list[Change], installed: float) -> list[Change]:
    """Drop the history of earlier objects of the same name that were deleted before the application was installed."""
    if not obj or meta.deletion_timestamp(obj):
        return changes
    # A creation time is rounded down to the second.
    ends = (
        place for place, one in enumerate(changes, 1) if one.operation == "delete" and one.unix_time < installed + 1
    )
    own = changes[max(ends, default=0) :]
    # The history may lack the deletion, as when it was that of the whole namespace.
    created = meta.creation_timestamp(obj)
    start = min(installed, meta.parse_rfc3339(created)) if created else 0
    return [change for change in own if change.unix_time >= start]


def subject_of(change: Change) -> ObjectRef:
    return ObjectRef(change.kind, change.namespace, change.name, change.group)


def deletions(snapshot: Snapshot, namespace: str, *kinds: str) -> dict[ObjectRef, Change]:
    """Return the objects of ``kinds`` that were deleted and have not come back, each with its deletion."""
    return {
        ref: changes[-1]
        for ref, changes in snapshot.derived(_changes_by_object).items()
        if ref.namespace == namespace and ref.kind in kinds and changes[-1].operation == "delete"
        if not snapshot.find(ref)
    }


def leaves_alone(snapshot: Snapshot, ref: ObjectRef, keys: set[str], since: float) -> bool:
    """Whether the history shows that the edits since a time changed none of these keys. The key "" stands for all."""
    edits = [change for change in snapshot.derived(_changes_by_object).get(ref, ()) if change.unix_time >= since]
    paths = [field.path for edit in edits for field in edit.fields if not field.path.startswith("metadata.")]
    is_known = bool(edits) and all(edit.operation == "update" and edit.fields and not edit.truncated for edit in edits)
    is_touched = any(key in path or path == "data" for path in paths for key in keys)
    return is_known and since >= snapshot.changes_complete_since and not is_touched


def _is_rollout(change: Change) -> bool:
    is_edit = change.operation == "update" and change.kind in _ROLLED_OUT
    return is_edit and any(field.path.startswith("spec.template.") for field in change.fields)


def _is_telling(change: Change, created: float) -> bool:
    """Whether a change may explain a failure.

    Installing the application does not, nor does a new label on what it uses.
    """
    if change.operation == "create":
        return change.unix_time > created + 2 and change.kind not in _WORKLOADS
    if _ends_instrumentation(change):
        return False
    is_cosmetic = all(field.path.startswith("metadata.") for field in change.fields)
    return change.operation == "delete" or not is_cosmetic or change.kind not in ("ConfigMap", "Secret", *_WORKLOADS)


def _ends_instrumentation(change: Change) -> bool:
    """Whether a change is only ``sextant dev`` taking back its instrumentation, as it does after a failure."""
    fields = [field for field in change.fields if not field.path.endswith('["sextant.dev/revision"]')]
    is_removal = all(field.op == "remove" and _INSTRUMENTATION.search(field.path) for field in fields)
    return change.manager == "sextant-dev" and bool(fields) and is_removal


def _is_restart(fields: Sequence[FieldChange]) -> bool:
    """Whether a change only stamps a template with a time or a checksum, which brings another change into effect."""
    return bool(fields) and all(_STAMP.search(field.path) for field in fields)


def _changes_by_object(snapshot: Snapshot) -> dict[ObjectRef, list[Change]]:
    """Group the changes, without the engine's. An edit of a Compose service's definition counts as its Service's."""
    changes = []
    for change in snapshot.changes or ():
        if change.kind == "ConfigMap" and change.name.startswith(DEFINITION_PREFIX) and change.operation == "update":
            name = change.name.removeprefix(DEFINITION_PREFIX)
            fields = tuple(map(_as_written, change.fields))
            changes.append(structs.replace(change, kind="Service", name=name, fields=fields))
        elif change.operation != "remove" and change.manager != "sextant-docker" and not _is_derived(snapshot, change):
            changes.append(change)
    return group((subject_of(change), change) for change in changes)


def _as_written(field: FieldChange) -> FieldChange:
    """Return a change to a definition's list, which is stored as JSON text, in the Compose file's syntax.

    Ports and volumes are shown in short syntax, if that differs.
    """
    try:
        old, new = (msgspec.json.decode(text or "[]", type=list[Any]) for text in (field.old, field.new))
    except msgspec.DecodeError:  # it is no list, or was cut off
        return field
    if _short_syntax(old) != _short_syntax(new):
        old = _short_syntax(old)
        new = _short_syntax(new)
    return field if "environment." in field.path else structs.replace(field, old=old, new=new)


def _short_syntax(entries: list[Any]) -> list[Any]:
    def short(entry: JSONObject) -> str:
        return f"{entry.get('published') or entry.get('source', '')}:{entry['target']}".removeprefix(":")

    return [short(entry) if isinstance(entry, dict) and "target" in entry else entry for entry in entries]


def _is_derived(snapshot: Snapshot, change: Change) -> bool:
    """Whether ``up`` has changed a Service to follow an edit of its definition."""
    is_update = (change.kind, change.operation, change.manager) == ("Service", "update", FIELD_MANAGER)
    return is_update and bool(snapshot.get("ConfigMap", change.namespace, DEFINITION_PREFIX + change.name))


def _related(snapshot: Snapshot, finding: Finding, traits: Trait) -> set[ObjectRef]:
    """Return the objects whose change could explain a finding.

    They are its object, the first workloads that fail with their configuration, and for an error of the application
    itself, the Services that it calls with their workloads and configuration.
    """
    related = {finding.object, *[ref for ref in finding.affected if ref.kind in _WORKLOADS][:2]}
    related.update(evidence.object for evidence in finding.evidence if evidence.object and evidence.source == "spec")
    if Trait.MAY_BE_REMOTE in traits:
        pods = snapshot.pods_among(finding.affected)[:2]
        services = {service for pod in pods for service in called_services(snapshot, pod)}
        behind = (
            one
            for service in filter(None, map(snapshot.find, services))
            for one in selected_workloads(snapshot, service)
        )
        related |= {*services, *map(ObjectRef.of, behind)}
    for obj in snapshot.among(related, *_WORKLOADS, "Pod"):
        related.update(used.target for used in references({**template_of(obj), "metadata": obj["metadata"]}))
    return related


def _inferred(snapshot: Snapshot, finding: Finding, traits: Trait) -> Iterator[Evidence]:
    """Yield the last hour's changes to the finding's object, to its workloads and to their configuration."""
    workloads = [ref for ref in finding.affected if ref.kind in _ROLLED_OUT]
    edited = [finding.object]
    for ref in dict.fromkeys([finding.object, *workloads[:2]]):
        for workload in snapshot.among([ref], *_ROLLED_OUT):
            yield from _rollout(snapshot, workload, may_undo=ref == finding.object and Trait.NO_UNDO not in traits)
            pod = {**template_of(workload), "metadata": workload["metadata"]}
            edited += [used.target for used in references(pod) if used.target.kind != "PersistentVolumeClaim"]
    for ref in dict.fromkeys(edited):
        if ref.kind not in ("Deployment", "StatefulSet", "DaemonSet", "Pod", "Node") and (obj := snapshot.find(ref)):
            is_configuration = ref.kind in ("ConfigMap", "Secret") and finding.object.kind in _ROLLED_OUT
            may_undo = is_configuration and Trait.NO_UNDO not in traits
            yield from _edit(snapshot, obj, f"\n{_UNDO} {_undo_edit(ref, finding)}" if may_undo else "")


def _edit(snapshot: Snapshot, obj: JSONObject, undo: str) -> Iterator[Evidence]:
    writes = [entry for entry in obj["metadata"].get("managedFields") or () if not entry.get("subresource")]
    last: JSONObject = max(writes, key=lambda entry: entry.get("time", ""), default={})
    age = snapshot.age(last.get("time"))
    ref = ObjectRef.of(obj)
    if last.get("time") and age < min(_WINDOW_SECONDS, snapshot.age_of(obj) - 2):
        author = last.get("manager", "an unknown client")
        yield Evidence("change", f"{ref} was edited {ago(age)} by {author}{undo}", ref)


def _revision(obj: JSONObject) -> int:
    number = str(obj.get("revision") or meta.annotations(obj).get("deployment.kubernetes.io/revision", ""))
    return int(number) if number.isdecimal() else 0


def _rollout(snapshot: Snapshot, workload: JSONObject, *, may_undo: bool) -> Iterator[Evidence]:
    revisions = sorted(filter(_revision, snapshot.owned_by(workload)), key=_revision)
    if len(revisions) < 2 or (age := snapshot.age_of(revisions[-1])) > _WINDOW_SECONDS:
        return
    fields = template_diff(*(template_of(obj.get("data") or obj) for obj in revisions[-2:]))
    lines = [_difference(field) for field in fields[:_MAX_DIFFERENCES]]
    lines += [f"and {len(fields) - _MAX_DIFFERENCES} more"] if len(fields) > _MAX_DIFFERENCES else []
    ref = ObjectRef.of(workload)
    heading = f"revision {_revision(revisions[-1])} was rolled out {ago(age)}"
    lines += [f"{_UNDO} {kubectl('rollout undo', ref)}"] if may_undo and not _is_restart(fields) else []
    yield Evidence("change", "\n".join([heading, *lines]), ref)


def _difference(field: FieldChange) -> str:
    name = field.path.removeprefix("spec.")
    if field.concealed or field.lines or field.old == field.new:
        return f"{name} changed"
    if not name.endswith(_REFERENCES) and mentions_secret(f"{field.old} {field.new}"):
        return f"{name} changed"
    values = (" ".join(map(str, value)) if isinstance(value, list) else value for value in (field.old, field.new))
    return f"{name}: " + " -> ".join("(unset)" if value is None else shorten(str(value), 60) for value in values)
