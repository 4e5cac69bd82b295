"""Finds the user's whole Deployment or Job in a patch of the facade that has its name. See ``api._facades``."""

from sextant.api._containers import is_facade
from sextant.api._facades import gives_way
from sextant.apimachinery.managedfields import LAST_APPLIED
from sextant.apimachinery.status import suppress_status
from sextant.apiserver.handlers._apply import parse_applied
from sextant.apiserver.request.context import RequestContext
from sextant.foundation import jsonio
from sextant.foundation.jsonio import JSONObject


class FacadeGivesWay(Exception):  # noqa: N818 - it is no error
    """Ends the update of a facade, since the request is to create ``workload`` in its place."""

    def __init__(self, workload: JSONObject) -> None:
        self.workload = workload


async def replacement_of(old: JSONObject, ctx: RequestContext, body: bytes, *, is_apply: bool) -> bytes:
    """Return the manifest in a patch's ``body`` if ``old`` is a facade that gives way to it, or else no bytes."""
    if ctx.info.subresource or not is_facade(old):
        return b""
    manifest = body if is_apply else _applied_by_client(body)
    with suppress_status(400):  # an annotation may hold any text
        document, _ = await parse_applied(ctx, manifest)
        if _is_whole_workload(document) and gives_way(old, document):
            return manifest
    return b""


def _applied_by_client(patch: bytes) -> bytes:
    """Return the manifest that a client-side ``kubectl apply`` sends in an annotation. Other patches have none.

    ``kubectl apply set-last-applied`` sets that annotation too, but changes no spec.
    """
    document, _ = jsonio.loads_strict(patch)
    match document:
        case {"spec": _, "metadata": {"annotations": dict(annotations)}}:
            return str(annotations.get(LAST_APPLIED, "")).encode()
    return b""


def _is_whole_workload(document: object) -> bool:
    """Whether an applied document has the fields that every Deployment or Job needs, and is no mere edit."""
    match document:
        case {"kind": "Deployment", "spec": {"selector": {}, "template": {"spec": {"containers": list()}}}}:
            return True
        case {"kind": "Job", "spec": {"template": {"spec": {"containers": list(), "restartPolicy": str()}}}}:
            return True
    return False
