"""Time-sliced evaluation of expensive CEL, so that the server can handle other requests in between."""

from collections.abc import Callable

from sextant._shared.foundation.concurrency import timeslices
from sextant._shared.kube.apimachinery.cel.evaluation import AFTER_SLICE
from sextant._systems.kubernetes.apiserver.objects.slicer import AT_ONCE, Slicer


async def run_in_slices[Result](work: Callable[[], Result], slicer: Slicer = AT_ONCE) -> Result:
    """Run ``work``, a function that evaluates CEL, yielding to the event loop every few milliseconds.

    ``work`` must be safe to start twice, because the first attempt is aborted after one slice. The request's
    ``slicer`` suspends it in walks over a large object too.
    """
    token = AFTER_SLICE.set(timeslices.checkpoint)
    try:
        if slicer.is_large:
            return await slicer.run(work)
        return await timeslices.run_in_slices(work, is_repeatable=True)
    finally:
        AFTER_SLICE.reset(token)
