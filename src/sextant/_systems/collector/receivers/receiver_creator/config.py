"""Configuration of the ``receiver_creator`` receiver."""

import re
from typing import Any, Final

import msgspec

from sextant._systems.collector.component import ComponentID, Config
from sextant._systems.collector.expr.language import compile_condition

_TYPES: Final = ("pod", "pod.container", "port", "hostport", "container", "k8s.service", "k8s.ingress", "k8s.node")


class Template(Config, frozen=True):
    """A receiver template. One receiver is created from it for each endpoint that matches its ``rule``."""

    rule: str = ""
    config: dict[str, Any] = msgspec.field(default_factory=dict)
    resource_attributes: dict[str, str] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        found = re.match(r'\s*type\s*==\s*"(.*?)"', self.rule)
        if found is None or found[1] not in _TYPES:
            raise ValueError(f'rule must specify type, as in type == "pod" (valid values: [{" ".join(_TYPES)}])')
        compile_condition(self.rule)


class Discovery(Config, frozen=True):
    """Settings of annotation-based discovery, by which pods request receivers."""

    enabled: bool = False
    ignore_receivers: list[str] = msgspec.field(default_factory=list)
    default_annotations: dict[str, str] = msgspec.field(default_factory=dict)


class CreatorConfig(Config, frozen=True):
    """Configuration of ``receiver_creator``.

    ``resource_attributes`` is keyed by endpoint type, and an empty value removes a default attribute.
    """

    watch_observers: list[str] = msgspec.field(default_factory=list)
    receivers: dict[str, Template] = msgspec.field(default_factory=dict)
    resource_attributes: dict[str, dict[str, str]] = msgspec.field(default_factory=dict)
    discovery: Discovery = Discovery()

    def __post_init__(self) -> None:
        for name in self.receivers:
            ComponentID.parse(name)
        if unknown := sorted(self.resource_attributes.keys() - set(_TYPES)):
            raise ValueError(f'resource attributes for unsupported endpoint type "{unknown[0]}"')
