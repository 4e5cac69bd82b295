"""Server-side apply and field ownership tracking (``metadata.managedFields``).

Inputs are not modified, except that ``track_update`` sets ``managedFields`` on the new object, and results share
only field sets with them. Entries are keyed by (manager, operation, version, subresource). Without ``versions``, a
field is taken to have the same path in every API version. Upstream counterpart: apimachinery's managedfields and
structured-merge-diff's updater.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Any, NamedTuple

import orjson

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import fieldset, meta, status, typed
from sextant._shared.kube.apimachinery.fieldset import FieldSet, FieldSetError
from sextant._shared.kube.apimachinery.meta import clone
from sextant._shared.kube.apimachinery.owner_versions import Versions
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._shared.kube.apimachinery.steps import count_step
from sextant._shared.kube.apimachinery.typed import TypedError
from sextant._shared.kube.apimachinery.validation import TOTAL_ANNOTATION_BYTES

MAXIMUM_UPDATE_MANAGERS = 10
ANCIENT, BEFORE_FIRST_APPLY = "ancient-changes", "before-first-apply"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
APPLY, UPDATE = "Apply", "Update"

# Identity and bookkeeping of an object: nobody owns these.
_STRIPPED = fieldset.from_paths(
    ("f:apiVersion",),
    ("f:kind",),
    ("f:metadata",),
    *(
        ("f:metadata", f"f:{name}")
        for name in (
            "name",
            "namespace",
            "creationTimestamp",
            "selfLink",
            "uid",
            "clusterName",
            "generation",
            "managedFields",
            "resourceVersion",
        )
    ),
)


class AllExcept:
    """The reset fields of an endpoint that writes only the given paths, in which ``*`` is any item of a list."""

    def __init__(self, *paths: tuple[str, ...]) -> None:
        self.paths = [tuple(name if name == fieldset.ANY else f"f:{name}" for name in path) for path in paths]


@dataclass(frozen=True, slots=True)
class InOwnVersion:
    """Reset fields that hold only for managers of the request's API version, as at a custom resource's main endpoint.

    For the other managers a write counts as it was sent: an update without a status ends their ownership of it.
    """

    paths: Sequence[tuple[str, ...]]


type ResetFields = Sequence[tuple[str, ...]] | AllExcept | InOwnVersion
"""The paths that an endpoint ignores."""


class ManagerKey(NamedTuple):
    """The identity of a managedFields entry.

    For Apply operations the API version is not part of the identity; the entry records the version used last.
    """

    manager: str
    operation: str
    api_version: str
    subresource: str


class VersionedSet(NamedTuple):
    """The fields that a manager owns, with their API version and the time of the last change."""

    fields: FieldSet
    api_version: str
    time: str | None


type Managers = dict[ManagerKey, VersionedSet]


def _writer(manager: str, operation: str, api_version: str, subresource: str) -> ManagerKey:
    return ManagerKey(manager or "unknown", operation, "" if operation == APPLY else api_version, subresource)


def decode_managers(entries: Any) -> Managers:
    """Read ``managedFields``; ``FieldSetError`` when an entry is malformed."""
    managers: Managers = {}
    for position, entry in enumerate(entries or []):
        if not isinstance(entry, dict) or entry.get("operation") not in {APPLY, UPDATE}:
            raise FieldSetError("operation must be `Apply` or `Update`")
        version = entry.get("apiVersion") or ""
        if not version:
            raise FieldSetError("apiVersion must not be empty")
        if entry.get("fieldsType") != "FieldsV1":
            raise FieldSetError(f"missing fieldsType in managed fields entry {position}")
        writer = _writer(entry.get("manager") or "", entry["operation"], version, entry.get("subresource") or "")
        managers[writer] = VersionedSet(fieldset.check(entry.get("fieldsV1") or {}), version, entry.get("time"))
    return managers


def encode_managers(managers: Mapping[ManagerKey, VersionedSet]) -> list[JSONObject]:
    """Write ``managedFields`` in upstream's order: operation, time, manager, version, subresource."""
    rows = sorted(managers.items(), key=_upstream_order)
    return [_entry(writer, owned) for writer, owned in rows]


def _upstream_order(row: tuple[ManagerKey, VersionedSet]) -> tuple[str, ...]:
    writer, owned = row
    return writer.operation, owned.time or "", writer.manager, owned.api_version, writer.subresource


def _entry(writer: ManagerKey, owned: VersionedSet) -> JSONObject:
    entry: JSONObject = {
        "manager": writer.manager,
        "operation": writer.operation,
        "apiVersion": owned.api_version,
        "time": owned.time,
        "fieldsType": "FieldsV1",
        "fieldsV1": fieldset.ordered(owned.fields),
        "subresource": writer.subresource,
    }
    return {key: value for key, value in entry.items() if value is not None and value != ""}


def is_reset(entries: Any) -> bool:
    """Whether a request's ``managedFields`` asks to clear all managers: it is ``[]`` or ``[{}]``."""
    return isinstance(entries, list) and (not entries or entries == [{}])


def _body(obj: JSONObject) -> JSONObject:
    """Return the object without its managed fields, as a shallow copy."""
    metadata = meta.metadata(obj)
    if "managedFields" not in metadata:
        return obj
    return {**obj, "metadata": {key: value for key, value in metadata.items() if key != "managedFields"}}


def _set_entries(obj: JSONObject, managers: Mapping[ManagerKey, VersionedSet]) -> None:
    metadata = obj.setdefault("metadata", {})
    entries = encode_managers(managers)
    if entries:
        metadata["managedFields"] = entries
    else:
        metadata.pop("managedFields", None)


def track_update(
    new: JSONObject,
    old: JSONObject | None,
    *,
    manager: str,
    api_version: str,
    schema: Schema | None,
    now: str,
    subresource: str = "",
    reset_fields: ResetFields = (),
    versions: Versions | None = None,
) -> None:
    """Update the ``managedFields`` of ``new`` for a create, update or patch that is not an apply.

    ``manager`` takes ownership of the fields that differ from ``old``. Its timestamp changes only if the operation
    changed something. An object stored without managers stays so until its first apply. If the documents cannot be
    compared, the old entries are kept. On create, ``old`` is None or the kind's zero object. ``reset_fields`` are as
    for `apply`.
    """
    managers = _managers_for_update(new, old, subresource)
    if not managers and old is not None and meta.uid(old):
        meta.metadata(new).pop("managedFields", None)
        return
    writer = _writer(manager, UPDATE, api_version, subresource)
    try:
        change = _Change.of(typed.compare(_body(old or {}), _body(new), schema), api_version, reset_fields)
        if versions is not None and old is not None:
            change = change.across(versions, managers, _body(old), _body(new))
        managers = _updated(change, managers, writer, now)
    except TypedError:
        managers = _decoded_or_none(meta.metadata(old or {}).get("managedFields")) or {}
    _set_entries(new, _capped(managers))


def _managers_for_update(new: JSONObject, old: JSONObject | None, subresource: str) -> Managers:
    """Return the field managers that an update starts from.

    These are the request's ``managedFields``, or the live object's if those are absent, malformed or sent to a
    subresource.
    """
    live = meta.metadata(old or {}).get("managedFields")
    sent = meta.metadata(new).get("managedFields")
    if not subresource and is_reset(sent):
        return {}
    found = None if subresource or sent == live else _decoded_or_none(sent)
    return found or _decoded_or_none(live) or {}


def _decoded_or_none(entries: Any) -> Managers | None:
    try:
        return decode_managers(entries)
    except FieldSetError:
        return None


def _ownable(fields: FieldSet, reset_fields: ResetFields) -> FieldSet:
    if isinstance(reset_fields, AllExcept):
        return fieldset.only_trees(fields, reset_fields.paths)
    paths = reset_fields.paths if isinstance(reset_fields, InOwnVersion) else reset_fields
    for path in paths:
        if f"f:{path[0]}" in fields:
            fields = fieldset.without_trees(fields, tuple(f"f:{name}" for name in path))
    return fields


class _Change(NamedTuple):
    """What a write in ``api_version`` changes, for the managers of that version and for the others."""

    api_version: str
    own: typed.Comparison
    whole: typed.Comparison
    reset_fields: ResetFields
    converted: Mapping[str, typed.Comparison]

    @classmethod
    def of(cls, whole: typed.Comparison, api_version: str, reset_fields: ResetFields) -> _Change:
        return cls(api_version, _without_reset(whole, reset_fields), whole, reset_fields, {})

    def across(self, versions: Versions, managers: Managers, old: JSONObject, new: JSONObject) -> _Change:
        """Add what changes in those of the managers' versions that have other paths."""
        if self.whole.is_same:
            return self
        converted = {
            version: versions.compare(old, new, version)
            for version in {owned.api_version for owned in managers.values()}
            if versions.has_other_paths(old, version)
            or versions.has_other_paths(new, version)
            or versions.dropped_nulls(new, version)
        }
        return self._replace(converted=converted)

    def seen_by(self, owned: VersionedSet) -> typed.Comparison:
        if owned.api_version == self.api_version:
            return self.own
        whole = self.converted.get(owned.api_version, self.whole)
        return whole if isinstance(self.reset_fields, InOwnVersion) else _without_reset(whole, self.reset_fields)


def _without_reset(change: typed.Comparison, reset_fields: ResetFields) -> typed.Comparison:
    return typed.Comparison(*[side and _ownable(side, reset_fields) for side in change])


def _written(change: typed.Comparison) -> FieldSet:
    return fieldset.union(change.modified, change.added)


def _updated(change: _Change, managers: Managers, writer: ManagerKey, now: str) -> Managers:
    managers = _taken_from(managers, change)
    own = fieldset.difference(_written(change.own), _STRIPPED)
    if own:
        before = managers.get(writer)
        fields = fieldset.union(before.fields, own) if before is not None else own
        managers[writer] = VersionedSet(fields, writer.api_version, now)
    return managers


def _taken_from(managers: Managers, change: _Change) -> Managers:
    """Return the entries without the fields that a write added, modified or removed. Those left empty are dropped."""
    out: Managers = {}
    for writer, owned in managers.items():
        fields = owned.fields
        for side in change.seen_by(owned):
            fields = fieldset.difference(fields, side)
        if fields:
            out[writer] = VersionedSet(fields, owned.api_version, owned.time)
    return out


def _capped(managers: Managers) -> Managers:
    """Limit the number of Update entries in managedFields by merging the oldest ones of each API version."""
    if len(managers) <= MAXIMUM_UPDATE_MANAGERS:
        return managers
    updaters = sorted(
        (writer for writer in managers if writer.operation == UPDATE), key=lambda w: (managers[w].time or "", w)
    )
    count = len(updaters)
    first: dict[str, ManagerKey] = {}
    for writer in updaters:
        if count <= MAXIMUM_UPDATE_MANAGERS:
            break
        owned = managers[writer]
        bucket = ManagerKey(ANCIENT, UPDATE, owned.api_version, "")
        if owned.api_version not in first:
            first[owned.api_version] = writer
            continue
        if bucket not in managers:
            managers[bucket] = managers.pop(first[owned.api_version])
        merged = fieldset.union(owned.fields, managers[bucket].fields)
        managers[bucket] = VersionedSet(merged, owned.api_version, owned.time)
        del managers[writer]
        count -= 1
    return managers


class ApplyConflict(Exception):  # noqa: N818 - it carries a finding, which becomes a StatusError
    """A server-side apply conflict: the applied fields are owned by other managers with different values."""

    def __init__(self, conflicts: dict[ManagerKey, FieldSet]) -> None:
        super().__init__("apply conflict")
        self.conflicts = conflicts


def apply(
    live: JSONObject | None,
    applied: JSONObject,
    *,
    manager: str,
    api_version: str,
    schema: Schema | None,
    force: bool,
    now: str,
    subresource: str = "",
    reset_fields: ResetFields = (),
    zero_object: JSONObject | None = None,
    leaves_null: bool = False,
    is_obsolete: Callable[[str], bool] | None = None,
    versions: Versions | None = None,
) -> JSONObject:
    """Perform a server-side apply of ``applied`` to ``live``; return the result with updated managedFields.

    Fields that only this manager owned and no longer applies are removed. ``reset_fields`` are paths (such as
    ``("status",)``) that this endpoint ignores, so they get no owner. If ``live`` has no managers, what it has beyond
    its kind's ``zero_object`` goes to "before-first-apply". An object or list that loses all its parts but has an
    owner stays empty; with ``leaves_null`` it becomes null, as upstream. Managers whose API version ``is_obsolete``
    are dropped, and cause no conflict.

    Raises:
        StatusError: 409 with a cause per conflicting field, unless ``force``; 400 for a wrong apiVersion; 500 with
          upstream's message if the document does not match the schema.

    """
    _check_applied(applied, api_version)
    current = live if live is not None else {"apiVersion": api_version, "kind": applied.get("kind", "")}
    request = _Apply(
        manager,
        api_version,
        schema,
        now,
        subresource,
        reset_fields,
        zero_object or {},
        leaves_null,
        is_obsolete,
        versions,
    )
    try:
        try:
            return request.run(current, applied, force=force)
        except ApplyConflict as conflict:
            left = _unresolved(conflict.conflicts, current, api_version, schema) if manager == "kubectl" else None
            if left is not None and not left:
                return request.run(current, applied, force=True)
            raise _conflict_status(left or conflict.conflicts) from None
    except TypedError as error:
        raise schema_mismatch_error(applied, error) from None
    except FieldSetError as error:
        raise status.failure(500, "", f"failed to decode managed fields: {error}") from None


def schema_mismatch_error(applied: JSONObject, error: TypedError) -> status.StatusError:
    """Return the error for an applied document that does not match its schema."""
    return status.failure(500, "", f"failed to create typed patch object ({describe(applied)}): {error}")


def describe(applied: JSONObject) -> str:
    """Return an applied document's namespace, name and kind, as messages give them."""
    group, _, version = str(applied.get("apiVersion", "")).rpartition("/")
    return f"{meta.namespace(applied)}/{meta.name(applied)}; {group}/{version}, Kind={applied.get('kind', '')}"


def _check_applied(applied: JSONObject, api_version: str) -> None:
    version = applied.get("apiVersion")
    if version != api_version:
        text = (
            f"Incorrect version specified in apply patch. Specified patch version: {version}, expected: {api_version}"
        )
        raise status.bad_request(text)
    if meta.metadata(applied).get("managedFields") is not None:
        raise status.bad_request("metadata.managedFields must be nil")


class _Apply(NamedTuple):
    """The parameters of one server-side apply."""

    manager: str
    api_version: str
    schema: Schema | None
    now: str
    subresource: str
    reset_fields: ResetFields
    zero_object: JSONObject
    leaves_null: bool
    is_obsolete: Callable[[str], bool] | None
    versions: Versions | None

    def run(self, current: JSONObject, applied: JSONObject, *, force: bool) -> JSONObject:
        live = typed.with_nulls(_body(current), self.schema)
        managers = decode_managers(meta.metadata(current).get("managedFields"))
        for key, owned in managers.items():
            if (fields := typed.reconciled(owned.fields, self._schema_of(owned))) is not owned.fields:
                managers[key] = owned._replace(fields=fields)
        if not managers and meta.uid(current):
            managers = self._before_first_apply(live)
        if self.is_obsolete is not None:
            managers = {key: owned for key, owned in managers.items() if not self.is_obsolete(owned.api_version)}
        writer = _writer(self.manager, APPLY, self.api_version, self.subresource)
        last = managers.get(writer)
        own = typed.field_set(applied, self.schema, strict=True)
        named = _ownable(own, self.reset_fields)
        own = fieldset.difference(named, _STRIPPED)
        managers[writer] = VersionedSet(own, self.api_version, last.time if last is not None else None)
        merged = typed.merge(live, applied, self.schema)
        if last is not None and last.fields != own and fieldset.difference(last.fields, own):
            merged = self._pruned(merged, [*managers.values(), VersionedSet(named, self.api_version, None)], last)
        others = {other: owned for other, owned in managers.items() if other != writer}
        managers = self._resolved(others, live, merged, force=force) if others else {}
        result: JSONObject = clone(merged)
        self._sync_last_applied(result, applied)
        if own:
            # An apply that only takes a share in existing values does not count as a change.
            before = last.time if last is not None else None
            managers[writer] = VersionedSet(own, self.api_version, before if typed.equal(live, merged) else self.now)
        _set_entries(result, managers)
        return result

    def _schema_of(self, owned: VersionedSet) -> Schema | None:
        if self.versions is None or owned.api_version not in self.versions.schemas:
            return self.schema
        return self.versions.schemas[owned.api_version]()

    def _before_first_apply(self, live: JSONObject) -> Managers:
        """Assign the fields of an object that has no managers to the "before-first-apply" manager."""
        writer = _writer(BEFORE_FIRST_APPLY, UPDATE, self.api_version, self.subresource)
        return _updated(self._change(typed.compare(self.zero_object, live, self.schema)), {}, writer, self.now)

    def _change(self, whole: typed.Comparison) -> _Change:
        return _Change.of(whole, self.api_version, self.reset_fields)

    def _pruned(self, merged: JSONObject, owners: list[VersionedSet], last: VersionedSet) -> JSONObject:
        """Remove from ``merged`` what this manager applied ``last`` time, unless it is one of the ``owners``' fields.

        All of ``last`` is removed. Then what is owned is put back, and at the end what was never in ``last``, such as
        defaults. ``owners`` includes the applied name, which keeps ``metadata`` when its last label is removed.
        """
        schema, versions = self.schema, self.versions
        applied = _ownable(last.fields, self.reset_fields)
        if versions is not None and last.api_version in versions.schemas:
            by_version = _by_version(owners)
            if any(versions.has_other_paths(merged, version) for version in (last.api_version, *by_version)):
                return versions.pruned(merged, by_version, applied, last.api_version)
        dropped = typed.with_named_fields(applied, schema)
        owned = reduce(fieldset.union, [entry.fields for entry in owners])
        named, there = typed.with_named_fields(owned, schema), self._named(merged)

        def without(gone: FieldSet, kept: FieldSet) -> JSONObject:
            return typed.remove(merged, gone, schema, kept, leaves_null=self.leaves_null) or {}

        gone = fieldset.difference(there, fieldset.union(self._named(without(dropped, {})), named))
        gone = fieldset.intersection(fieldset.difference(there, self._named(without(gone, owned))), dropped)
        # Empty lists are no fields, so an object that holds only such looks absent; its owner keeps it all the same.
        pruned = without(fieldset.difference(gone, named), owned)
        # Upstream prunes in the version of ``last``, and converts the result back.
        if versions is not None and (nulls := versions.dropped_nulls(pruned, last.api_version)):
            return pruned | {"metadata": {key: value for key, value in pruned["metadata"].items() if key not in nulls}}
        return pruned

    def _named(self, doc: JSONObject) -> FieldSet:
        return typed.with_named_fields(typed.field_set(doc, self.schema), self.schema)

    def _resolved(self, others: Managers, live: JSONObject, merged: JSONObject, *, force: bool) -> Managers:
        """Return the other managers, without the fields that this apply adds, modifies or removes.

        Reset fields do not count. Unless ``force`` is set, raise ApplyConflict if one owns an added or modified field.
        """
        removed, modified, added = typed.compare(live, merged, self.schema)
        added = typed.present(added, merged, self.schema)  # it is no Go struct yet
        change = self._change(typed.Comparison(removed, modified, added))
        if self.versions is not None:
            change = change.across(self.versions, others, live, merged)
        conflicts = {
            other: fieldset.intersection(owned.fields, _written(change.seen_by(owned)))
            for other, owned in others.items()
        }
        conflicts = {other: found for other, found in conflicts.items() if found}
        if conflicts and not force:
            raise ApplyConflict(conflicts)
        return _taken_from(others, change)

    def _sync_last_applied(self, result: JSONObject, applied: JSONObject) -> None:
        """Update kubectl's last-applied-configuration annotation, if present.

        This lets users switch back to client-side apply.
        """
        annotations = meta.annotations(result)
        if self.manager != "kubectl" or not annotations.get(LAST_APPLIED):
            return
        document = clone(applied)
        meta.annotations(document).pop(LAST_APPLIED, None)
        annotations[LAST_APPLIED] = orjson.dumps(document, option=orjson.OPT_SORT_KEYS).decode() + "\n"
        if (
            sum(len(key.encode()) + len((value or "").encode()) for key, value in annotations.items())
            > TOTAL_ANNOTATION_BYTES
        ):
            del annotations[LAST_APPLIED]


def _by_version(owners: list[VersionedSet]) -> dict[str, FieldSet]:
    found: dict[str, FieldSet] = {}
    for fields, version, _ in owners:
        found[version] = fieldset.union(found.get(version, {}), fields)
    return found


def _unresolved(
    conflicts: dict[ManagerKey, FieldSet], live: JSONObject, api_version: str, schema: Schema | None
) -> dict[ManagerKey, FieldSet] | None:
    """Drop the conflicts on fields that are unchanged since kubectl's last client-side apply, and return the rest.

    Returns None if the object has no usable last-applied-configuration annotation.
    """
    try:
        document = orjson.loads(meta.annotations(live).get(LAST_APPLIED) or "null")
    except orjson.JSONDecodeError:
        return None
    if not isinstance(document, dict) or document.get("apiVersion") != api_version:
        return None
    try:
        allowed = typed.field_set(document, schema, strict=True)
    except TypedError:
        return None
    change = typed.compare(document, _body(live), schema)
    for side in change:
        allowed = fieldset.difference(allowed, side)
    left = {writer: fieldset.difference(found, allowed) for writer, found in conflicts.items()}
    return {writer: found for writer, found in left.items() if found}


def _conflict_status(conflicts: dict[ManagerKey, FieldSet]) -> status.StatusError:
    rows = [(_manager_text(writer), found) for writer, found in conflicts.items()]
    listed = [
        (name, [fieldset.path_text(path) for path in sorted(fieldset.iterate(found), key=_members_first)])
        for name, found in sorted(rows, key=lambda row: row[0])
    ]
    causes = [
        {"reason": "FieldManagerConflict", "message": f"conflict with {name}", "field": path}
        for name, paths in listed
        for path in paths
    ]
    if len(causes) == 1:
        name, paths = listed[0]
        return status.apply_conflict(causes, f"Apply failed with 1 conflict: conflict with {name}: {paths[0]}")
    text = "\n".join("\n- ".join([f"conflicts with {name}:", *paths]) for name, paths in listed)
    return status.apply_conflict(causes, f"Apply failed with {len(causes)} conflicts: {text}")


def _members_first(path: tuple[str, ...]) -> tuple[tuple[str, ...], str]:
    count_step()
    return path[:-1], path[-1]


def _manager_text(writer: ManagerKey) -> str:
    text = quote(writer.manager)
    if writer.subresource:
        text += f" with subresource {quote(writer.subresource)}"
    return f"{text} using {writer.api_version}" if writer.operation == UPDATE else text
