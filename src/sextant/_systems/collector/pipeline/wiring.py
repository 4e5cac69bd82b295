"""Wires each component to its next consumers, according to a plan."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from sextant._systems.collector.component import Consumer, Settings, Stage
from sextant._systems.collector.config import ConfiguredComponent
from sextant._systems.collector.meter import Series
from sextant._systems.collector.pdata.payload import Payload
from sextant._systems.collector.pdata.signal import Level, Signal
from sextant._systems.collector.pipeline.host import ComponentHost
from sextant._systems.collector.pipeline.links import Count, Link, Router
from sextant._systems.collector.pipeline.plan import Node, Plan


@dataclass(slots=True)
class Member:
    """A component instance in the graph, with its configuration and outgoing links."""

    node: Node
    configured: ConfiguredComponent
    signals: frozenset[Signal]
    settings: Settings
    component: Any
    links: dict[Signal, Link] = field(default_factory=dict)
    router: Router | None = None
    host: ComponentHost | None = None


@dataclass(slots=True)
class State:
    """A pipeline graph: its plan and its component instances, consumers before their producers."""

    plan: Plan = field(default_factory=Plan)
    members: dict[Node, Member] = field(default_factory=dict)


class Wiring:
    """The connections between the components of a pipeline graph.

    Each component's connections take effect only when ``lead`` is called for it.
    """

    def __init__(self, state: State) -> None:
        self._state = state
        self._plan = state.plan
        self._reach: dict[Node, tuple[Level, bool]] = {}
        for node, member in state.members.items():
            if node.kind != "receiver":
                stage: Stage = member.component
                after = [self._reach[other] for other in self._following(node)]
                needs = max([stage.needs, *(level for level, _ in after)])
                self._reach[node] = needs, stage.mutates or any(mutates for _, mutates in after)
        self._entries = {name: self._way(self._firsts(name), None) for name in state.plan.pipelines}

    def lead_all(self) -> None:
        """Connect every component, so that payloads flow according to the plan."""
        for member in self._state.members.values():
            self.lead(member)

    def lead(self, member: Member) -> None:
        """Connect one component to its next consumers."""
        names = self._plan.outlets.get(member.node, [])
        if member.router is not None:
            member.router.lead_to({name: self._entries[name] for name in names})
        elif member.node.kind == "receiver":
            for signal, link in member.links.items():
                link.follow([self._entries[name] for name in names if self._plan.pipelines[name] is signal])
        elif member.node.kind == "processor":
            for link in member.links.values():
                link.copy(self._way(self._following(member.node), member))

    def _firsts(self, pipeline: str) -> list[Node]:
        return self._plan.chains[pipeline][:1] or self._plan.ends[pipeline]

    def _following(self, node: Node) -> list[Node]:
        if node.kind != "processor":
            return [first for name in self._plan.outlets.get(node, []) for first in self._firsts(name)]
        chain = self._plan.chains[node.pipeline]
        return chain[chain.index(node) + 1 :][:1] or self._plan.ends[node.pipeline]

    def _way(self, nodes: Sequence[Node], sender: Member | None) -> Link:
        """Return a link from ``sender`` to the components ``nodes``, which counts processors' items in self-metrics."""
        consumers: list[Consumer] = []
        for node in nodes:
            needs, mutates = self._reach[node]
            branch = Link()
            branch.lead_to(self._state.members[node].component, needs=needs, mutates=mutates)
            consumers.append(branch)
        series = [] if sender is None else [_series(sender, "outgoing", "Number of items emitted from the processor.")]
        if nodes and nodes[0].kind == "processor":
            taker = self._state.members[nodes[0]]
            series.append(_series(taker, "incoming", "Number of items passed to the processor."))
        link = Link()
        link.follow(consumers, _counter(series) if series else None)
        return link


def _series(member: Member, direction: str, text: str) -> Series:
    signal = member.node.pipeline.partition("/")[0]
    return member.settings.meter.counter(f"otelcol_processor_{direction}_items", text, "{item}", otel_signal=signal)


def _counter(series: Sequence[Series]) -> Count:
    def count(payload: Payload) -> None:
        items = payload.item_count
        for counter in series:
            counter.value += items

    return count
