"""What the store does with managedFields after admission. Upstream counterpart: endpoints/handlers/fieldmanager."""

from collections.abc import Callable

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.fieldset import FieldSetError
from sextant._shared.kube.apimachinery.managedfields import decode_managers


def restore_if_malformed(obj: JSONObject, entries: list[JSONObject] | None, warn: Callable[[str], None]) -> None:
    """Put back the ``entries`` from before admission if it left malformed ones, which would fail every later apply."""
    metadata = obj["metadata"]
    if metadata.get("managedFields") == entries:
        return
    try:
        decode_managers(metadata.get("managedFields"))
    except FieldSetError as error:
        del metadata["managedFields"]
        if entries:
            metadata["managedFields"] = entries
        warn(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated "
            f"mutating admission controller; please fix your requests: {error}"
        )


def keep_times_if_unchanged(new: JSONObject, old: JSONObject) -> None:
    """Give the managers their old times if defaults, admission or reset fields undid all that the request changed."""
    before, after = old["metadata"].get("managedFields"), new["metadata"].get("managedFields")
    if not before or not after or len(before) != len(after) or before == after:
        return
    if new | {"metadata": new["metadata"] | {"managedFields": before}} != old:
        return
    if _timeless(before) == _timeless(after):
        new["metadata"]["managedFields"] = before


def _timeless(entries: list[JSONObject]) -> list[bytes]:
    """Return the entries without their times, and without the order that follows from those."""
    return sorted(orjson.dumps(entry | {"time": None}, option=orjson.OPT_SORT_KEYS) for entry in entries)


def says_the_same(new: bytes, old: bytes) -> bool:
    """Whether two encoded objects are equal, ignoring key order and the timestamps of unchanged managedFields.

    Such an update is not written. Otherwise a controller that applies and watches the same object would loop forever.
    """
    return len(new) == len(old) and _without_times(new) == _without_times(old)


def _without_times(value: bytes) -> JSONObject:
    document: JSONObject = orjson.loads(value)
    checkpoint()
    entries = document["metadata"].get("managedFields")
    if entries:
        document["metadata"]["managedFields"] = _timeless(entries)
    checkpoint()
    return document
