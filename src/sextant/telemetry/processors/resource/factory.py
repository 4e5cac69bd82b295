"""The processor ``resource``: the actions of ``attributes``, applied to resources."""

import msgspec

from sextant.telemetry.component import (
    Config,
    Consumer,
    Level,
    Payload,
    Processor,
    Settings,
    Signal,
    Stability,
    processor,
)
from sextant.telemetry.ottl.values import Map
from sextant.telemetry.processors.attributes.actions import Action, check, compile_actions


class ResourceConfig(Config, frozen=True):
    """Configuration of the ``resource`` processor: the actions to apply to resource attributes."""

    attributes: list[Action] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.attributes:
            raise ValueError('missing required field "attributes"')
        check(self.attributes)


class Resource(Processor):
    """The ``resource`` processor. It decodes only resources."""

    needs = Level.RESOURCE

    def __init__(self, config: ResourceConfig, next_: Consumer) -> None:
        super().__init__(next_)
        self._change = compile_actions(config.attributes)

    async def consume(self, payload: Payload) -> None:
        message = payload.editable_resources()
        for entry in message.resources:
            self._change(Map(entry.resource.attributes), payload.client)
        await self.next.consume(payload.replaced(message))


def build(signal: Signal, config: ResourceConfig, settings: Settings, next_: Consumer) -> Resource:
    del signal, settings
    return Resource(config, next_)


FACTORY = processor("resource", ResourceConfig, build, dict.fromkeys(Signal, Stability.BETA))
