"""Deletes old finished runs with their pods and child runs, like the Tekton operator's pruner."""

import logging
from collections import defaultdict
from collections.abc import Iterable

from sextant.addons.pipelines.chains.signer import PATIENCE_SECONDS
from sextant.addons.pipelines.cluster import Cluster
from sextant.addons.pipelines.model.kinds import PIPELINERUNS, TASKRUNS
from sextant.addons.pipelines.model.runs import is_done
from sextant.apimachinery.meta import parse_rfc3339
from sextant.apimachinery.status import StatusError
from sextant.client.rest import DeleteOptions
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import TransportError

PERIOD_SECONDS = 60.0

logger = logging.getLogger("sextant.pipelines.pruner")


def prunable(runs: Iterable[JSONObject], keep: int, now: float) -> list[JSONObject]:
    """Return the finished runs to delete: all but the newest ``keep`` in each namespace.

    Runs that have an owner, or whose provenance may not be signed yet, are never returned.
    """
    finished: dict[str, list[tuple[float, JSONObject]]] = defaultdict(list)
    for run in runs:
        if is_done(run) and not run["metadata"].get("ownerReferences") and "deletionTimestamp" not in run["metadata"]:
            ended = run["status"].get("completionTime") or run["metadata"]["creationTimestamp"]
            finished[run["metadata"]["namespace"]].append((parse_rfc3339(ended), run))
    return [
        run
        for group in finished.values()
        for ended, run in sorted(group, key=lambda entry: entry[0])[:-keep]
        if now - ended > PATIENCE_SECONDS
    ]


async def prune(cluster: Cluster, keep: int) -> None:
    while True:
        await cluster.client.clock.sleep(PERIOD_SECONDS)
        for resource in (PIPELINERUNS, TASKRUNS):
            for run in prunable(cluster.caches[resource].lister.list(), keep, cluster.now()):
                name, namespace, uid = (run["metadata"][key] for key in ("name", "namespace", "uid"))
                try:
                    await cluster.client.delete(resource, name, namespace, options=DeleteOptions(uid=uid))
                except (StatusError, TransportError, TimeoutError) as error:
                    logger.warning("%s %s/%s was not pruned: %s", resource.kind, namespace, name, error)
