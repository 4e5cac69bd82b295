"""The processor ``resource``: the actions of ``attributes``, applied to resources."""

import msgspec

from sextant._systems.collector.component import (
    Config,
    Consumer,
    Level,
    Payload,
    Settings,
    Signal,
    Stability,
    processor,
)
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.processors.attributes.actions import Action, check, compile_actions, plan_actions
from sextant._systems.collector.wireplan.nodes import RESOURCE
from sextant._systems.collector.wireplan.processor import PlannedProcessor
from sextant._systems.collector.wireplan.steps import Edit, Step


class ResourceConfig(Config, frozen=True):
    """Configuration of the ``resource`` processor: the actions to apply to resource attributes."""

    attributes: list[Action] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.attributes:
            raise ValueError('missing required field "attributes"')
        check(self.attributes)


class Resource(PlannedProcessor):
    """The ``resource`` processor. It decodes only resources."""

    needs = Level.RESOURCE

    def __init__(self, config: ResourceConfig, next_: Consumer) -> None:
        super().__init__(next_)
        self._change = compile_actions(config.attributes)
        self._actions = config.attributes

    def plan(self) -> list[Step]:
        return [Edit(RESOURCE, None, plan_actions(self._actions, RESOURCE))]

    def process_decoded(self, payload: Payload) -> Payload:
        message = payload.editable_resources()
        for entry in message.resources:
            self._change(Map(entry.resource.attributes), payload.client)
        return payload.replaced(message)


def build(signal: Signal, config: ResourceConfig, settings: Settings, next_: Consumer) -> Resource:
    del signal
    return Resource(config, next_).enable_plan(settings.logger)


FACTORY = processor("resource", ResourceConfig, build, dict.fromkeys(Signal, Stability.BETA))
