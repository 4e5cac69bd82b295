"""The output of ``explain`` and ``whatif``, from running the scheduler's plug-ins on the current cluster state."""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import msgspec

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.apply.manifests import fetch_manifests
from sextant._shared.kube.client.resources import PODS, SCHEDULERPROFILES
from sextant._systems.kubernetes.scheduler.explain import whatif
from sextant._systems.kubernetes.scheduler.explain.cluster_snapshot import (
    ClusterSnapshot,
    scheduler_config,
    take_snapshot,
)
from sextant._systems.kubernetes.scheduler.explain.verdicts import Explanation, NodeVerdict, explain
from sextant._systems.kubernetes.scheduler.explain.whatif import Move
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, print_document
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.output import show
from sextant._tools.cli.tables import format_table


def _picture(session: Session, config: Path | None) -> AbstractAsyncContextManager[ClusterSnapshot]:
    return take_snapshot(session.client, scheduler_config(config))


async def explain_pod(session: Session, name: str, output: str, config: Path | None) -> int:
    document = await session.client.get(PODS, name, session.namespace)
    found = None if config else await _ask_scheduler(session, document)
    if found is None:
        async with _picture(session, config) as picture:
            found = await explain(document, picture.placer)
    if output in DOCUMENT_FORMATS:
        print_document(output, found.verdicts)
        return exit_codes.OK
    show(f"pod {key_of(document)} {found.summary}")
    show(_verdict_table(found.verdicts, found.node))
    return exit_codes.OK


async def _ask_scheduler(session: Session, pod: JSONObject) -> Explanation | None:
    """Ask the running scheduler, which knows its own configuration, for an explanation; None if it is unreachable."""
    path = SCHEDULERPROFILES.path("", pod["spec"]["schedulerName"], "explain")
    try:
        answer = await session.client.call(
            "GET", path, [("namespace", session.namespace), ("pod", pod["metadata"]["name"])]
        )
    except StatusError as error:
        if error.code not in (403, 404, 503):
            raise
        return None
    return msgspec.convert(answer, Explanation)


def _verdict_table(verdicts: Sequence[NodeVerdict], node: str) -> str:
    plugins = list(dict.fromkeys(name for verdict in verdicts for name, score in verdict.scores.items() if score))
    rows = [
        [
            f"{verdict.node}{' *' if verdict.node == node else ''}",
            "no" if verdict.refused_by else "yes",
            "" if verdict.refused_by else str(verdict.total),
            *(str(verdict.scores.get(name, "")) for name in plugins),
            f"{verdict.refused_by}: {verdict.reason}" if verdict.refused_by else "",
        ]
        for verdict in verdicts
    ]
    return format_table(["NODE", "FITS", "SCORE", *plugins, "WHY NOT"], rows)


async def whatif_add_nodes(session: Session, count: int, like: str, config: Path | None, output: str = "text") -> int:
    async with _picture(session, config) as picture:
        return _tell(await whatif.add_nodes(picture, count, like), "no pod waits for a node", output)


async def whatif_apply(session: Session, files: Sequence[str], config: Path | None, output: str = "text") -> int:
    documents = [manifest.obj for manifest in await fetch_manifests(files)]
    async with _picture(session, config) as picture:
        moves = await whatif.apply(picture, session.client, documents, session.namespace)
    return _tell(moves, "the manifests make no pods", output)


def _tell(moves: Sequence[Move], nothing: str, output: str) -> int:
    """Print each pod's simulated placement, or the message ``nothing`` if there are no pods.

    Return the exit code, which is a failure if any pod is unschedulable.
    """
    lost = sum(not move.target for move in moves)
    if output in DOCUMENT_FORMATS:
        items = [{"pod": move.pod.key, "to": move.target or None, "reason": move.reason} for move in moves]
        print_document(output, {"items": items})
    elif moves:
        rows = [[move.pod.key, move.target or "nowhere", move.reason] for move in moves]
        show(format_table(["POD", "TO", "WHY"], rows))
        show(f"{len(moves) - lost} of {len(moves)} pods find a place", err=True)
    else:
        show(nothing)
    return exit_codes.FAILURE if lost else exit_codes.OK
