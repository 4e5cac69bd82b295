"""The journal of a deployment, and its undoing.

The journal is a list with one ``Change`` for each applied object. It is undone from its end: what was created is
pruned, what was replaced is created again, and what was changed gets the reverse patch, which leaves alone the fields
that others have written since. Data is never given up for it, and one failure does not hold up the other objects.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.patch import merge
from sextant._shared.kube.client.apply.pruning import DATA_KINDS, Pruner, release_claims
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import JOBS, PERSISTENTVOLUMECLAIMS, PODS, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

RUNS_ONCE = (JOBS, PODS)
REQUEST_ERRORS = (SextantError, TransportError, OSError)
SERVER_METADATA = ("resourceVersion", "uid", "managedFields", "creationTimestamp", "generation")
_DELETION_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class Change:
    """An applied object as stored, and its version ``before``, or ``replaced`` if that had to be deleted first."""

    resource: ResourceType
    obj: JSONObject
    before: JSONObject | None
    replaced: JSONObject | None = None

    @property
    def name(self) -> str:
        return meta.name(self.obj)

    @property
    def namespace(self) -> str:
        return meta.namespace(self.obj)


async def undo(client: RestClient, discovery: Discovery, journal: Sequence[Change], field_manager: str) -> list[str]:
    """Undo all that can be undone, and say what is left. New objects of the ``DATA_KINDS`` stay without a word."""
    left = []
    for change in reversed(journal):
        reason = ""
        try:
            if change.before:
                reason = await revert(client, change.resource, change.obj, change.before)
            elif change.resource.kind not in DATA_KINDS:
                await release_claims(client, change.resource, change.obj["metadata"])
                reason = await Pruner(client, discovery).prune(change.resource, change.obj["metadata"])
            if change.replaced and not reason:
                await recreate(client, change.resource, change.replaced, field_manager)
        except REQUEST_ERRORS as error:
            reason = one_sentence(error)
        if reason:
            left.append(f"{change.resource.kind.lower()}/{change.name} is not rolled back: {reason}")
    return left


async def revert(client: RestClient, resource: ResourceType, after: JSONObject, before: JSONObject) -> str:
    """Take back the write that turned ``before`` into ``after``. Return why a part of it stays, or ""."""
    patch = merge.diff(_content(after), _content(before))
    is_resized = resource == PERSISTENTVOLUMECLAIMS and "resources" in patch.get("spec", {})
    if is_resized:
        del patch["spec"]["resources"]
    if patch:
        await client.patch(resource, meta.name(after), patch, meta.namespace(after))
        # That patch now owns the fields, and the next apply could not remove them.
        owners = {"metadata": {"managedFields": before["metadata"].get("managedFields")}}
        await client.patch(resource, meta.name(after), owners, meta.namespace(after))
    return "it keeps its new size, since a volume cannot shrink" if is_resized else ""


async def recreate(client: RestClient, resource: ResourceType, replaced: JSONObject, field_manager: str) -> None:
    """Bring back an object that was deleted to be replaced. Jobs and Pods are not run a second time."""
    if resource not in RUNS_ONCE:
        await wait_until_gone(client, resource, replaced)
        await client.apply(resource, _content(replaced), field_manager=field_manager, force=True)


async def wait_until_gone(client: RestClient, resource: ResourceType, obj: JSONObject) -> None:
    """Wait until no object of this name is being deleted."""
    seconds = _DELETION_SECONDS + (obj.get("spec") or {}).get("terminationGracePeriodSeconds", 0)
    patience = Patience(client.clock, seconds)
    while live := await find(client, resource, meta.name(obj), meta.namespace(obj)):
        if not live["metadata"].get("deletionTimestamp"):  # a successor
            return
        finalizers = ", ".join(live["metadata"].get("finalizers") or ["none"])
        stuck = SextantError(f"it is still there {seconds:.0f} s after its deletion (finalizers: {finalizers})")
        await patience.sleep_or_raise(stuck)


def _content(obj: JSONObject) -> JSONObject:
    """Return what a manifest can set. Labels and annotations are always there, so a patch never drops them whole."""
    metadata = {key: value for key, value in obj["metadata"].items() if key not in SERVER_METADATA}
    fields = {key: value for key, value in obj.items() if key != "status"}
    return fields | {"metadata": {"labels": {}, "annotations": {}, **metadata}}
