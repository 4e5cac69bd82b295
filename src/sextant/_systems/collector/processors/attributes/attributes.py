"""The ``attributes`` processor: applies the actions to every item that ``include`` and ``exclude`` select."""

from typing import Any

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.component import Consumer, Payload, Signal
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.ottl.walk import logs, metrics, points_of, spans
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.processors.attributes.actions import compile_actions, plan_actions
from sextant._systems.collector.processors.attributes.config import AttributesConfig
from sextant._systems.collector.processors.matching import chosen
from sextant._systems.collector.wireplan.nodes import INNER, ITEM, node_of
from sextant._systems.collector.wireplan.processor import PlannedProcessor
from sextant._systems.collector.wireplan.steps import Edit, Step


class Attributes(PlannedProcessor):
    """The ``attributes`` processor, for spans, log records and data points."""

    def __init__(self, signal: Signal, config: AttributesConfig, next_: Consumer) -> None:
        super().__init__(next_)
        for properties in (config.include, config.exclude):
            if properties is not None:
                properties.check(signal)
        self._change = compile_actions(config.actions)
        self._is_chosen = chosen(config.include, config.exclude, signal)
        self._walk = {Signal.TRACES: spans, Signal.METRICS: metrics, Signal.LOGS: logs}[signal]
        self._signal = signal
        self._config = config

    def plan(self) -> list[Step]:
        role = INNER if self._signal is Signal.METRICS else ITEM
        is_chosen = chosen(self._config.include, self._config.exclude, self._signal, is_planned=True)
        return [Edit(role, None if is_chosen is None else node_of(is_chosen), plan_actions(self._config.actions, role))]

    def process_decoded(self, payload: Payload) -> Payload:
        message = payload.editable()
        self._apply(message, payload.client)
        return payload.replaced(message)

    def _apply(self, message: Any, client: Client) -> None:
        for context in with_checkpoints(self._walk(message)):
            if self._is_chosen is not None and not self._is_chosen(context):
                continue
            if self._walk is metrics:
                for point in with_checkpoints(points_of(context.metric)):
                    self._change(Map(point.attributes), client)
            else:
                item = context.span if self._walk is spans else context.log
                self._change(Map(item.attributes), client)
