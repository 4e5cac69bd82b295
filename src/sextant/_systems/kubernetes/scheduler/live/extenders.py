"""Extenders: HTTP services that filter, score, review preemptions and bind.

Upstream counterpart: pkg/scheduler/extender.go.
"""

import logging
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec
import numpy as np
import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.config.file import ExtenderConfig
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE, Plugin, Rejection
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.preemption import Victims

MAX_EXTENDER_PRIORITY = 10
DEFAULT_TIMEOUT_SECONDS = 5.0


class ExtenderError(SextantError):
    """An extender was unreachable, or returned an invalid response or an error."""


class Refusal(NamedTuple):
    reason: str
    resolvable: bool


class Extender:
    def __init__(self, config: ExtenderConfig, clock: Clock) -> None:
        self.config, self.name = config, config.url_prefix
        url, trust = urlsplit(config.url_prefix), config.tls_config
        # as upstream: enableHTTPS without an authority verifies nothing
        insecure = trust.insecure or (config.enable_https and not (trust.ca_file or trust.ca_data))
        trust = msgspec.structs.replace(trust, insecure=insecure)
        tls = ClientTLS(**msgspec.structs.asdict(trust)) if url.scheme == "https" else None
        self._http = HttpClient(f"{url.scheme}://{url.netloc}", tls, clock=clock)
        self._prefix = url.path.rstrip("/")
        self._timeout = parse_seconds(config.http_timeout) or DEFAULT_TIMEOUT_SECONDS
        self.unanswered_calls = 0

    async def close(self) -> None:
        await self._http.close()

    def is_interested(self, pod: PodInfo) -> bool:
        managed = self.config.managed_resources
        return not managed or any(resource.name in pod.requests for resource in managed)

    async def filter(self, pod: JSONObject, nodes: Mapping[str, JSONObject]) -> dict[str, Refusal]:
        """Call the extender's filter verb and return the rejected nodes, with the reason for each."""

        def read(answer: Any) -> dict[str, Refusal]:
            result = _result(answer)
            items = _folded(result.get("nodes") or {}).get("items") or ()
            passed = set(result.get("nodenames") or (item["metadata"]["name"] for item in items))
            hopeless = result.get("failedandunresolvablenodes") or {}
            reasons = (result.get("failednodes") or {}) | hopeless
            return {
                name: Refusal(str(reasons.get(name) or "node(s) were refused by an extender"), name not in hopeless)
                for name in nodes
                if name not in passed
            }

        return await self._post(self.config.filter_verb, self._arguments(pod, nodes), read)

    async def prioritize(self, pod: JSONObject, nodes: Mapping[str, JSONObject]) -> dict[str, int]:
        """Call the extender's prioritize verb and return weighted node scores, scaled to the plug-ins' range."""
        factor = self.config.weight * MAX_NODE_SCORE // MAX_EXTENDER_PRIORITY
        return await self._post(
            self.config.prioritize_verb,
            self._arguments(pod, nodes),
            lambda answer: {entry["host"]: factor * int(entry.get("score", 0)) for entry in map(_folded, answer or ())},
        )

    async def preempt(
        self, pod: JSONObject, candidates: Sequence[Victims], document: Callable[[PodInfo], JSONObject]
    ) -> dict[str, list[str]]:
        """Call the extender's preempt verb and return the nodes it accepts, each with the UIDs of its victims.

        ``candidates`` are the proposed nodes with their victims, and ``document`` returns a victim's Pod object.
        """
        is_brief = self.config.node_cache_capable
        victims = {
            candidate.node: {
                "Pods": [{"UID": victim.uid} if is_brief else document(victim) for victim in candidate.pods],
                "NumPDBViolations": candidate.violations,
            }
            for candidate in candidates
        }

        def read(answer: Any) -> dict[str, list[str]]:
            accepted = _result(answer).get("nodenametometavictims") or {}
            return {
                node: [str(_folded(pod)["uid"]) for pod in _folded(there).get("pods") or ()]
                for node, there in accepted.items()
            }

        arguments = {"Pod": pod, "NodeNameToMetaVictims" if is_brief else "NodeNameToVictims": victims}
        return await self._post(self.config.preempt_verb, arguments, read)

    async def bind(self, pod: PodInfo, node: str) -> None:
        arguments = {"PodName": pod.name, "PodNamespace": pod.namespace, "PodUID": pod.uid, "Node": node}
        await self._post(self.config.bind_verb, arguments, _result)

    def _arguments(self, pod: JSONObject, nodes: Mapping[str, JSONObject]) -> JSONObject:
        if self.config.node_cache_capable:
            return {"Pod": pod, "Nodes": None, "NodeNames": list(nodes)}
        return {"Pod": pod, "Nodes": {"metadata": {}, "items": list(nodes.values())}, "NodeNames": None}

    async def _post[T](self, verb: str, arguments: JSONObject, read: Callable[[Any], T]) -> T:
        failed = f"failed {verb} with extender at URL {self.name.rstrip('/')}/{verb}"
        self.unanswered_calls += 1
        try:
            reply = await self._http.request(
                "POST",
                f"{self._prefix}/{verb}",
                headers=[("content-type", "application/json")],
                body=orjson.dumps(arguments),
                timeout_seconds=self._timeout,
            )
        except (TransportError, TimeoutError) as error:
            raise ExtenderError(f"{failed}: {one_sentence(error)}") from error
        finally:
            self.unanswered_calls -= 1
        if reply.status != 200:
            raise ExtenderError(f"{failed}, code {reply.status}")
        try:
            return read(orjson.loads(reply.body))
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise ExtenderError(f"{failed}: unexpected answer: {error!r}") from error


def _folded(fields: JSONMapping) -> JSONObject:
    """Normalize the case of field names. Go decodes them case-insensitively, and extenders rely on that."""
    return {key.lower(): value for key, value in fields.items()}


def _result(answer: Any) -> JSONObject:
    result = _folded(answer)
    if result.get("error"):
        raise ExtenderError(str(result["error"]))
    return result


class ExtenderResult(Plugin):
    """Wraps an extender's results for one pod as a plug-in. Nodes are keyed by name, since slots may have changed."""

    def __init__(self, name: str, asked: Collection[str]) -> None:
        self.name, self._asked = name, asked
        self.refused: dict[str, Refusal] = {}
        self.scores: dict[str, int] = {}

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        slots: defaultdict[Refusal, list[int]] = defaultdict(list)
        for name, slot in columns.slot_of.items():
            if name not in self._asked:
                slots[Refusal("node(s) changed while an extender was asked", resolvable=False)].append(slot)
            elif name in self.refused:
                slots[self.refused[name]].append(slot)
        return [Rejection(one.reason, columns.where(where), one.resolvable) for one, where in slots.items()]

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        return np.array([self.scores.get(slot.name, 0) if slot else 0 for slot in columns.slots], dtype=np.float64)


async def ask(extenders: Sequence[Extender], pod: JSONObject, nodes: Mapping[str, JSONObject]) -> list[ExtenderResult]:
    """Call each extender's filter in turn, then have the extenders score the remaining nodes.

    As upstream, a scoring failure is only logged.
    """
    answers = {extender: ExtenderResult(extender.name, nodes) for extender in extenders}
    for extender, answer in answers.items():
        if nodes and extender.config.filter_verb:
            with tolerating(extender.config.ignorable):
                answer.refused = await extender.filter(pod, nodes)
            nodes = {name: node for name, node in nodes.items() if name not in answer.refused}
    for extender, answer in answers.items():
        if len(nodes) > 1 and extender.config.prioritize_verb:
            with tolerating(ignorable=True):
                answer.scores = await extender.prioritize(pod, nodes)
    return list(answers.values())


@contextmanager
def tolerating(ignorable: bool) -> Iterator[None]:
    try:
        yield
    except ExtenderError as error:
        if not ignorable:
            raise
        logging.getLogger("sextant.scheduler").warning("skipping an extender: %s", error)
