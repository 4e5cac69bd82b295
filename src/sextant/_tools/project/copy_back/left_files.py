"""Asks the nodes for the files that a project's pods have left there, as docs/format/node.md describes."""

from collections.abc import Iterable
from dataclasses import dataclass, field

import msgspec

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import FILES_LINGER, annotation
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.records import read_record

_ANY_NODE = "*"
_HOSTNAME = "kubernetes.io/hostname"


class Holder(msgspec.Struct, frozen=True, rename="camel"):
    """A pod that has kept files, or was the last to have them. It has no status."""

    pod: JSONObject
    has_ended: bool
    is_over_limit: bool = False
    """It was evicted for its own storage limit, so no successor gets the files."""


@dataclass(slots=True)
class Listing:
    """The holders that the nodes have named. With ``gaps``, which say why a node has not, there may be more."""

    holders: list[Holder] = field(default_factory=list)
    gaps: list[str] = field(default_factory=list)


def file_nodes(objects: Iterable[JSONObject]) -> frozenset[str]:
    """Return the nodes on which the pods of ``objects`` may leave files, as a project's record has them."""
    templates = filter(None, map(pod_template, objects))
    selectors = (one["spec"].get("nodeSelector") or {} for one in templates if annotation(one, FILES_LINGER))
    return frozenset(selector.get(_HOSTNAME, _ANY_NODE) for selector in selectors)


async def list_holders(client: RestClient, project: str, namespace: str) -> Listing:
    """List the pods of the project's services whose files the nodes hold.

    A node that does not answer is a gap only if it may have files for the project's folder.
    """
    record = await read_record(client, project, namespace)
    needed = record.file_nodes if record else frozenset({_ANY_NODE})
    try:
        nodes = (await client.list(NODES))["items"] or ()
    except StatusError as error:  # deploying takes no rights to nodes
        return Listing(gaps=[one_sentence(error)] if needed else [])
    listing = Listing()
    for node in filter(_keeps_files, nodes):
        answer = await _ask(client, node, namespace)
        own = (holder for holder in answer.holders if meta.labels(holder.pod).get(PROJECT_LABEL) == project)
        listing.holders += [holder for holder in own if meta.controller_of(holder.pod)]
        if _ANY_NODE in needed or meta.labels(node).get(_HOSTNAME, meta.name(node)) in needed:
            listing.gaps += answer.gaps
    return listing


async def discard_files(client: RestClient, pod: JSONObject) -> None:
    await client.request("DELETE", f"{_path(pod['spec']['nodeName'], meta.namespace(pod))}/{meta.uid(pod)}")


async def _ask(client: RestClient, node: JSONObject, namespace: str) -> Listing:
    name = meta.name(node)
    if not condition(node, "Ready", "True"):
        return Listing(gaps=[f"the node {name} is not ready"])
    try:
        listed = await client.call("GET", _path(name, namespace))
    except StatusError as error:
        return Listing(gaps=[f"the node {name} cannot be asked: {one_sentence(error)}"])
    return Listing(msgspec.convert(listed["items"], list[Holder]))


def _keeps_files(node: JSONObject) -> bool:
    runtime: str = ((node.get("status") or {}).get("nodeInfo") or {}).get("containerRuntimeVersion", "")
    return runtime.startswith("sextant://")


def _path(node: str, namespace: str) -> str:
    return f"{NODES.path('', node, 'proxy')}/keptFiles/{namespace}"
