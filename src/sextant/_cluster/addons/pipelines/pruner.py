"""Deletes old finished runs with their pods, claims and child runs, like the Tekton operator's pruner."""

import logging
import math
import re
from collections import defaultdict
from collections.abc import Iterable

from sextant._cluster.addons.pipelines.chains.signer import PATIENCE_SECONDS
from sextant._cluster.addons.pipelines.cluster import Cluster
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, TASKRUNS
from sextant._cluster.addons.pipelines.model.runs import RunError, is_done, source_of
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._shared.wire.http.messages import TransportError

PERIOD_SECONDS = 60.0
KEEP = "sextant.dev/keep-runs"

logger = logging.getLogger("sextant.pipelines.pruner")


def prunable(runs: Iterable[JSONObject], keep: int, now: float, max_age: float = math.inf) -> list[JSONObject]:
    """Return the finished runs to delete: all but the newest ``keep`` in each namespace, and those past ``max_age``.

    A ``keep`` of 0 is no limit. Runs with the annotation ``KEEP`` are counted by their pipeline or task instead. Runs
    that have an owner, or whose provenance may not be signed yet, are never returned. ``keep`` does not count the runs
    that have claims of their own, whose data would go with them.
    """
    finished: dict[tuple[str, str, int], list[tuple[float, JSONObject]]] = defaultdict(list)
    for run in runs:
        if is_done(run) and not run["metadata"].get("ownerReferences") and "deletionTimestamp" not in run["metadata"]:
            ended = run["status"].get("completionTime") or run["metadata"]["creationTimestamp"]
            own = own_limit(run)
            group = (_series_of(run), own) if own is not None else ("", 0 if _has_claims(run) else keep)
            finished[run["metadata"]["namespace"], *group].append((parse_rfc3339(ended), run))
    return [
        run
        for (_, _, limit), group in finished.items()
        for position, (ended, run) in enumerate(sorted(group, key=lambda entry: entry[0]))
        if now - ended > PATIENCE_SECONDS and (0 < limit < len(group) - position or now - ended > max_age)
    ]


def _has_claims(run: JSONObject) -> bool:
    return any("volumeClaimTemplate" in workspace for workspace in (run.get("spec") or {}).get("workspaces") or ())


def _series_of(run: JSONObject) -> str:
    """Return what identifies a run's pipeline or task across its versions. A name or a path alone does not."""
    if not (source := source_of(run)):
        return f"generateName {run['metadata'].get('generateName', '')}"
    place = source.get("uri", "")
    if place.startswith("oci://"):
        place = re.sub(r"(:[^/:@]*)?(@[^/]*)?$", "", place, count=1)
    return f"{place} {source.get('entryPoint', '')}"


def own_limit(run: JSONObject) -> int | None:
    """Return the value of a run's annotation ``KEEP``; None if it has none, or that is not a count."""
    text = (run["metadata"].get("annotations") or {}).get(KEEP, "")
    return int(text) if re.fullmatch(r"[0-9]{1,9}", text) else None


def check_limit(run: JSONObject) -> None:
    if KEEP in (run["metadata"].get("annotations") or {}) and own_limit(run) is None:
        raise RunError(f"the annotation {KEEP} must be a number of runs")


async def prune(cluster: Cluster, keep: int, max_age: float = math.inf) -> None:
    async for attempt in every(PERIOD_SECONDS, "pruning of runs", cluster.client.clock, logger):
        with attempt:
            for resource in (PIPELINERUNS, TASKRUNS):
                for run in prunable(cluster.caches[resource].lister.list(), keep, cluster.now(), max_age):
                    name, namespace, uid = (run["metadata"][key] for key in ("name", "namespace", "uid"))
                    try:
                        await cluster.client.delete(resource, name, namespace, options=DeleteOptions(uid=uid))
                    except (StatusError, TransportError, TimeoutError) as error:
                        logger.warning("%s %s/%s was not pruned: %s", resource.kind, namespace, name, error)
