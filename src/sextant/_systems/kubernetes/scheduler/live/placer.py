"""Selects nodes and preemption victims using a pod's profile and the extenders, without API writes.

It suspends only to call an extender; the columns may change during that call.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import NamedTuple

from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.scheduler.config.file import ExtenderConfig
from sextant._systems.kubernetes.scheduler.cycle import Decision, TieBreak, begin, run_filters, schedule
from sextant._systems.kubernetes.scheduler.framework import ALL_SLOTS, Scope
from sextant._systems.kubernetes.scheduler.gangs import (
    PodGroup,
    domain_candidates,
    make_room,
    placed_count,
    placed_members,
)
from sextant._systems.kubernetes.scheduler.live.extenders import Extender, ExtenderResult, ask, tolerating
from sextant._systems.kubernetes.scheduler.live.nominations import PodNominator
from sextant._systems.kubernetes.scheduler.live.snapshot import Listener, Snapshot
from sextant._systems.kubernetes.scheduler.plugins.dynamic_resources import DynamicResources
from sextant._systems.kubernetes.scheduler.plugins.node_affinity import NodeAffinity
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.preemption import PreemptionResult, PreemptionSearch, Victims, importance
from sextant._systems.kubernetes.scheduler.profiles import Profile
from sextant._systems.kubernetes.scheduler.score_cache import ScoreCache
from sextant._systems.kubernetes.scheduler.thirdparty import PluginError

_log = logging.getLogger("sextant.scheduler")


class Placement(NamedTuple):
    pod: PodInfo
    decision: Decision


class Placer:
    def __init__(
        self,
        client: RestClient,
        listener: Listener,
        profiles: Mapping[str, Profile],
        extenders: Sequence[ExtenderConfig],
        tie_break: TieBreak,
    ) -> None:
        self.profiles = profiles
        self.plugins = [plugin for profile in profiles.values() for plugin in profile.plugins.values()]
        self.extenders = [Extender(extender, client.clock) for extender in extenders]
        self.snapshot = Snapshot(client, listener, self.plugins, whole=bool(extenders))
        self.nominations = PodNominator(listener.happened)
        self._columns, self._tie_break = self.snapshot.columns, tie_break
        self._rankers = {name: ScoreCache(self._columns, one.filters, one.scores) for name, one in profiles.items()}

    async def close(self) -> None:
        for extender in self.extenders:
            await extender.close()

    def complete(self, pod: PodInfo) -> PodInfo:
        nominated = self.nominations.node_of(pod.uid)
        pod = self.snapshot.complete(pod if nominated == pod.nominated_node else replace(pod, nominated_node=nominated))
        return self._with_devices(pod) if pod.claims_devices or self.snapshot.devices.classes_by_resource else pod

    def _with_devices(self, pod: PodInfo) -> PodInfo:
        devices, document = self.snapshot.devices, self.snapshot.document(pod)
        claiming = devices.with_extended_claim(pod, document)
        if not claiming.claims_devices:
            return pod
        filters = self.profiles[pod.scheduler].filters
        others = [plugin for plugin in filters if not isinstance(plugin, DynamicResources)]
        if len(others) == len(filters):
            return pod
        # devices are looked at only on the nodes that remain if all other pods leave
        among = self._columns.live
        begin(pod, self._columns, others)
        for plugin in others:
            if plugin.filter_scope(pod, self._columns) is Scope.NODES:
                among = among & plugin.passes(pod, self._columns, ALL_SLOTS)
        needs = devices.needs(claiming, document, among)
        if needs.errors:
            # as upstream, an error on a node that passes the other filters ends the attempt
            feasible = run_filters(replace(claiming, devices=needs), self._columns, others).feasible
            needs = replace(needs, refusal=next((error for error, nodes in needs.errors if nodes[feasible].any()), ""))
        return replace(claiming, devices=needs)

    async def place(self, pod: PodInfo) -> Placement:
        """Choose a node and assume the pod there."""
        answers = await self.consult(pod) if self.extenders else ()
        pod, profile = self.complete(pod), self.profiles[pod.scheduler]
        if not answers:
            decision = self._rankers[pod.scheduler].decide(pod, self._tie_break, self.nominations.by_node)
        else:
            filters, scores = (*profile.filters, *answers), (*profile.scores, *answers)
            decision = schedule(pod, self._columns, filters, scores, self._tie_break, self.nominations.by_node)
        if decision.node and not self.snapshot.document(pod)["spec"].get("nodeName"):
            self._reserve(pod, decision.node)
        return Placement(pod, decision)

    def _reserve(self, pod: PodInfo, node: str) -> None:
        self.snapshot.assume(pod, node)
        try:
            for plugin in self.profiles[pod.scheduler].reservers:
                plugin.reserve(pod, node)
        except PluginError:
            self.unreserve(pod, node)
            raise

    def unreserve(self, pod: PodInfo, node: str) -> None:
        """Undo a pod's assumed placement: remove it from the cache and run the Unreserve plug-ins in reverse order."""
        self.snapshot.retract(pod)
        for plugin in reversed(self.profiles[pod.scheduler].reservers):
            try:
                plugin.unreserve(pod, node)
            except PluginError:
                _log.exception("pod %s", pod.key)

    async def place_gang(self, pods: Sequence[PodInfo], group: PodGroup) -> list[Placement]:
        """Assume enough pods of a gang on nodes to reach the PodGroup's minimum count, or assume none."""
        placed = placed_count(pods[0].group, self._columns)
        refusal = f'no node has a suitable label "{group.topology_key}"'
        plugins = {NodeAffinity.name}
        tried: list[Placement] = []
        for confined in domain_candidates(pods, group.topology_key, self._columns):
            with ExitStack() as undo:
                tried = []
                for pod in confined:
                    tried.append(one := await self.place(pod))
                    if one.decision.node:
                        undo.callback(self.unreserve, one.pod, one.decision.node)
                failed = [attempt.decision for attempt in tried if not attempt.decision.node]
                fitting = len(tried) - len(failed)
                if fitting >= max(group.min_count - placed, 1):
                    undo.pop_all()
                    return tried
            plugins.update(*(failure.plugins for failure in failed))
            why = f"; for the others, {failed[0].message.rstrip('.')}" if failed else ""
            refusal = (
                f"pod group is unschedulable: minCount is {group.min_count} and {placed + fitting} pod(s) fit{why}"
            )
        return [
            Placement(pod, Decision(None, self._columns.node_count, 0, plugins=frozenset(plugins), refusal=refusal))
            for pod in pods
        ]

    async def consult(self, pod: PodInfo) -> list[ExtenderResult]:
        """Call the extenders in order, each with the nodes that passed the filters and the earlier extenders."""
        extenders = [
            extender
            for extender in self.extenders
            if extender.is_interested(pod) and (extender.config.filter_verb or extender.config.prioritize_verb)
        ]
        if not extenders:
            return []
        pod, filters = self.complete(pod), self.profiles[pod.scheduler].filters
        with self._columns.trying(removed=[pod]):
            begin(pod, self._columns, filters)
            slots = run_filters(pod, self._columns, filters, self.nominations.by_node).feasible.nonzero()[0].tolist()
        nodes = {
            key_of(node): node for slot in slots if (node := self.snapshot.nodes.get(self._columns.node(slot).name))
        }
        return await ask(extenders, self.snapshot.document(pod), nodes)

    async def victims(self, pod: PodInfo, decision: Decision) -> PreemptionResult:
        """Find preemption victims for an unschedulable pod.

        ``decision`` is the result of its failed scheduling cycle.
        """
        outcome = self._preempt(pod, decision)
        for extender in self.extenders:
            if outcome.candidates and extender.config.preempt_verb and extender.is_interested(pod):
                with tolerating(extender.config.ignorable):
                    accepted = await extender.preempt(
                        self.snapshot.document(pod), outcome.candidates, self.snapshot.document
                    )
                    outcome.candidates = [
                        Victims(candidate.node, pods, candidate.violations)
                        for candidate in outcome.candidates
                        if (pods := self._counted(accepted.get(candidate.node, ()), candidate.node))
                    ]
        return outcome

    def gang_victims(self, pods: Sequence[PodInfo], group: PodGroup) -> list[tuple[PodInfo, Victims]]:
        """Find preemption victims so that a gang reaches its minimum. Extenders are not consulted for this."""
        if any(extender.is_interested(pod) for extender in self.extenders for pod in pods):
            return []
        needed = group.min_count - placed_count(pods[0].group, self._columns)
        for confined in domain_candidates(pods, group.topology_key, self._columns):
            try:
                found = make_room(map(self.complete, confined), needed, self._columns, self._room_for)
            finally:
                for pod in confined:
                    self.snapshot.devices.retract(pod.uid)
            if any(victims.pods for _, victims in found):
                return found
        return []

    def evicted_for(self, pod: PodInfo, victims: Victims) -> list[PodInfo]:
        """Return the pods that ``pod`` preempts: its victims, and the rest of their PodGroups that leave together."""
        leaving = list(victims.pods)
        for key in dict.fromkeys(victim.group for victim in victims.pods):
            if (group := self.snapshot.group(key)) and group.leaves_together:
                leaving += (member for member in placed_members(key, self._columns) if member.priority < pod.priority)
        return list({victim.uid: victim for victim in leaving}.values())

    def _room_for(self, pod: PodInfo) -> Victims | None:
        decision = self._rankers[pod.scheduler].decide(pod, self._tie_break, self.nominations.by_node)
        room = Victims(decision.node, (), 0) if decision.node else self._preempt(pod, decision).victims
        if room and pod.devices:
            # so that the next member of the gang needs other devices
            self.snapshot.devices.assume(pod, pod.devices, room.node)
        return room

    def _preempt(self, pod: PodInfo, decision: Decision) -> PreemptionResult:
        profile = self.profiles[pod.scheduler]
        search = PreemptionSearch(
            pod, self._columns, profile.filters, self.snapshot.budgets(), self.nominations.by_node
        )
        return search.run(decision, self._tie_break, profile.preemption)

    def _counted(self, uids: Iterable[str], node: str) -> tuple[PodInfo, ...]:
        found = filter(None, map(self._columns.pod_counts.find, uids))
        return tuple(sorted((pod for pod, slot in found if slot == self._columns.slot_of.get(node)), key=importance))
