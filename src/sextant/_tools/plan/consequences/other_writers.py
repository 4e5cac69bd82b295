"""Where a change meets what others have written: edits that it overwrites, and entries that it fails to remove."""

from collections.abc import Iterator

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import fieldset, meta
from sextant._shared.kube.apimachinery.managedfields import LAST_APPLIED, decode_managers
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.report import Entry

type FieldPath = tuple[str, ...]


def notes(transition: Transition) -> Iterator[Entry]:
    for old, new, obj in transition.own_updates:
        if old and new and ObjectRef.of(obj) not in transition.applied.contested:
            yield from _overwritten(old, new)
            yield from _left_over(old, new)


def _overwritten(old: JSONObject, new: JSONObject) -> Iterator[Entry]:
    """Yield what other field managers have set since the change's own manager last wrote, and lose now."""
    had = _fields_by_manager(old)
    has = _fields_by_manager(new)
    times = _last_writes(old)
    writers = [manager for manager in had if has.get(manager, set()) - had[manager]]
    if not writers:
        return
    since = max(times[writer] for writer in writers)
    for manager in sorted(had.keys() - writers):
        lost = had[manager] - has.get(manager, set())
        if lost and times[manager] >= since:
            outermost = (path for path in sorted(lost) if path[:-1] not in lost)
            fields = listing(fieldset.path_text(path).removeprefix(".") for path in outermost)
            yield Entry("setting", ObjectRef.of(new), f"the change overwrites what {manager} has set: {fields}")


def _fields_by_manager(obj: JSONObject) -> dict[str, set[FieldPath]]:
    """Return the paths of the fields that each manager owns.

    The status and the scale are left out: they are judged elsewhere.
    """
    fields: dict[str, set[FieldPath]] = {}
    for key, owned in decode_managers(obj["metadata"].get("managedFields")).items():
        if not key.subresource:
            fields.setdefault(key.manager, set()).update(fieldset.iterate(owned.fields))
    return fields


def _last_writes(obj: JSONObject) -> dict[str, str]:
    entries = decode_managers(obj["metadata"].get("managedFields")).items()
    in_order = sorted((owned.time or "", key.manager) for key, owned in entries if not key.subresource)
    return {manager: time for time, manager in in_order}


def _left_over(old: JSONObject, new: JSONObject) -> Iterator[Entry]:
    """Yield an entry for the fields that an object keeps although its manifest lacks them.

    A client-side apply removes only what the last applied manifest had, so the first one removes nothing.
    """
    if LAST_APPLIED in meta.annotations(old) or LAST_APPLIED not in meta.annotations(new):
        return
    try:
        manifest = orjson.loads(meta.annotations(new)[LAST_APPLIED])
    except orjson.JSONDecodeError:  # the manifest has brought an annotation of its own
        return
    if isinstance(manifest, dict) and (
        kept := list(_undeclared_entries(new.get("spec"), manifest.get("spec"), "spec"))
    ):
        message = f"it keeps {listing(kept)}, which the manifest does not have"
        cause = "It has no last applied configuration, so this apply removes nothing."
        yield Entry("setting", ObjectRef.of(new), message, (cause,))


def _undeclared_entries(live: object, declared: object, path: str) -> Iterator[str]:
    """Yield the paths of the named entries, such as containers, that only the live side of a declared list has."""
    if isinstance(live, dict) and isinstance(declared, dict):
        for key in sorted(live.keys() & declared.keys()):
            yield from _undeclared_entries(live[key], declared[key], f"{path}.{key}")
    elif isinstance(live, list) and isinstance(declared, list):
        wanted = _by_name(declared)
        for name, entry in _by_name(live).items():
            if name in wanted:
                yield from _undeclared_entries(entry, wanted[name], f"{path}[{name}]")
            else:
                yield f"{path}[{name}]"


def _by_name(entries: list[object]) -> dict[str, JSONObject]:
    return {str(entry["name"]): entry for entry in entries if isinstance(entry, dict) and "name" in entry}
