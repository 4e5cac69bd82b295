"""Configuration of the ``attributes`` processor."""

import msgspec

from sextant._systems.collector.component import Config
from sextant._systems.collector.processors.attributes.actions import Action, check
from sextant._systems.collector.processors.matching import MatchProperties


class AttributesConfig(Config, frozen=True):
    """Configuration of the ``attributes`` processor: the actions, and the ``include`` and ``exclude`` filters."""

    include: MatchProperties | None = None
    exclude: MatchProperties | None = None
    actions: list[Action] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.actions:
            raise ValueError('missing required field "actions"')
        check(self.actions)
