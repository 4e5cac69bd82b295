"""Plans the pipeline graph: which component instances exist and how they connect, without creating any.

Receivers and exporters have one instance, processors one per pipeline, and connectors one per pair of signals. Each
pipeline has an entry point between its receivers and its first processor.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Literal, Protocol

from sextant._shared.foundation.errors import SextantError
from sextant._systems.collector.pdata.signal import Signal

type NodeKind = Literal["receiver", "processor", "exporter", "connector"]


class PlanError(SextantError):
    """The configured pipelines cannot be connected."""


class PipelineName(Protocol):
    """A pipeline's ID in the graph plan: its signal and its full name, such as ``traces/archive``."""

    @property
    def signal(self) -> Signal: ...


class PipelineComponents(Protocol):
    """The component IDs of one pipeline."""

    @property
    def receivers(self) -> Sequence[object]: ...
    @property
    def processors(self) -> Sequence[object]: ...
    @property
    def exporters(self) -> Sequence[object]: ...


@dataclass(frozen=True, slots=True)
class Node:
    """A component instance in the pipeline graph.

    ``pipeline`` is set for processors, and the signals ``source`` and ``target`` for connectors.
    """

    kind: NodeKind
    id: str
    pipeline: str = ""
    source: Signal | None = None
    target: Signal | None = None

    def __str__(self) -> str:
        if self.kind == "processor":
            return f'processor "{self.id}" in pipeline "{self.pipeline}"'
        if self.kind == "connector":
            return f'connector "{self.id}" ({self.source} to {self.target})'
        return f'{self.kind} "{self.id}"'


@dataclass(slots=True)
class Plan:
    """The pipeline graph, with components in topological order: consumers before their producers."""

    order: list[Node] = field(default_factory=list)
    pipelines: dict[str, Signal] = field(default_factory=dict)
    chains: dict[str, list[Node]] = field(default_factory=dict)
    """The processors of each pipeline."""
    ends: dict[str, list[Node]] = field(default_factory=dict)
    """The exporters and connectors at the end of each pipeline."""
    outlets: dict[Node, list[str]] = field(default_factory=dict)
    """The pipelines that each receiver and connector feeds."""

    def signals(self, node: Node) -> frozenset[Signal]:
        """The signals that an exporter receives or a receiver emits."""
        names = self.outlets.get(node) or [name for name, ends in self.ends.items() if node in ends]
        return frozenset(self.pipelines[name] for name in names)


def make_plan[P: PipelineName](
    pipelines: Mapping[P, PipelineComponents],
    connectors: Mapping[str, Callable[[Signal, Signal], bool]],
) -> Plan:
    """Build the pipeline graph. ``connectors`` gives the pairs of signals that each connector supports.

    Raises:
        PlanError: a connector is used at one end only, or pipelines feed each other in a circle.

    """
    plan = Plan(pipelines={str(name): name.signal for name in pipelines})
    into: dict[str, list[str]] = {}
    out_of: dict[str, list[str]] = {}
    for name, used in pipelines.items():
        text = str(name)
        plan.chains[text] = [Node("processor", str(id_), text) for id_ in used.processors]
        plan.ends[text] = []
        for id_ in _unique(used.receivers):
            if id_ in connectors:
                out_of.setdefault(id_, []).append(text)
            else:
                plan.outlets.setdefault(Node("receiver", id_), []).append(text)
        for id_ in _unique(used.exporters):
            if id_ in connectors:
                into.setdefault(id_, []).append(text)
            else:
                plan.ends[text].append(Node("exporter", id_))
    for id_ in dict.fromkeys([*into, *out_of]):
        _connect(plan, id_, into.get(id_, []), out_of.get(id_, []), connectors[id_])
    plan.order = _ordered(plan)
    return plan


def _unique(ids: Iterable[object]) -> list[str]:
    return list(dict.fromkeys(map(str, ids)))


def _connect(
    plan: Plan, id_: str, sources: list[str], targets: list[str], can_connect: Callable[[Signal, Signal], bool]
) -> None:
    pairs = [
        (source, target)
        for source in sources
        for target in targets
        if can_connect(plan.pipelines[source], plan.pipelines[target])
    ]
    for role, other, names, used in (
        ("exporter", "receiver", sources, {source for source, _ in pairs}),
        ("receiver", "exporter", targets, {target for _, target in pairs}),
    ):
        signals = {plan.pipelines[name] for name in used}
        if lost := [name for name in names if plan.pipelines[name] not in signals]:
            unused = [name for name in lost if plan.pipelines[name] == plan.pipelines[lost[0]]]
            raise PlanError(
                f'connector "{id_}" used as {role} in [{" ".join(unused)}] pipeline '
                f"but not used in any supported {other} pipeline"
            )
    for source, target in pairs:
        node = Node("connector", id_, source=plan.pipelines[source], target=plan.pipelines[target])
        if node not in plan.ends[source]:
            plan.ends[source].append(node)
        if target not in plan.outlets.setdefault(node, []):
            plan.outlets[node].append(target)


def _ordered(plan: Plan) -> list[Node]:
    """Sort so that every component comes after those it sends to; receivers come last."""
    after: dict[Node, set[Node]] = {}
    for name, chain in plan.chains.items():
        for node, following in (
            zip(chain, [*([item] for item in chain[1:]), plan.ends[name]], strict=True) if chain else ()
        ):
            after.setdefault(node, set()).update(following)
        for end in plan.ends[name]:
            after.setdefault(end, set())
    for node, names in plan.outlets.items():
        for name in names:
            after.setdefault(node, set()).update(plan.chains[name][:1] or plan.ends[name])
    try:
        order = list(TopologicalSorter(after).static_order())
    except CycleError as error:
        raise PlanError(f"cycle detected: {_cycle(error.args[1])}") from None
    return sorted(order, key=lambda node: node.kind == "receiver")


def _cycle(nodes: list[Node]) -> str:
    """Describe a cycle in the direction of data flow, starting at a connector."""
    ring = nodes[:0:-1]
    start = next(number for number, node in enumerate(ring) if node.kind == "connector")
    ring = ring[start:] + ring[:start]
    return " -> ".join(map(str, [*ring, ring[0]]))
