"""The running pipeline graph, and reloading it without data loss.

A new configuration is planned and its components are created before anything changes. Unchanged components keep running
and are rewired. New ones are started first, and old ones are stopped once nothing sends to them.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from itertools import groupby
from typing import Any, Final

from sextant._shared.foundation.component import Component
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._systems.collector.component import ComponentID, Settings
from sextant._systems.collector.config import CollectorConfig, ConfiguredComponent
from sextant._systems.collector.interfaces import Reloadable
from sextant._systems.collector.isolation import StatelessProcessor
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pipeline.host import ComponentHost
from sextant._systems.collector.pipeline.links import Link, Router
from sextant._systems.collector.pipeline.plan import Node, Plan, make_plan
from sextant._systems.collector.pipeline.wiring import Member, State, Wiring
from sextant._systems.collector.slicing import drain, orphans_of, settle

_SECTIONS: Final = {
    "receiver": "receivers",
    "processor": "processors",
    "exporter": "exporters",
    "connector": "connectors",
}

MakeSettings = Callable[[Node, frozenset[Signal]], Settings]
MakeHost = Callable[[Node], ComponentHost]


class StartError(SextantError):
    """A component could not be created or started."""


def plan_of(config: CollectorConfig) -> Plan:
    """Plan the component graph of a configuration's pipelines.

    Raises:
        PlanError: the pipelines cannot be connected as configured.

    """
    connectors = {
        str(id_): lambda source, target, known=item.factory.signals: (source, target) in known
        for id_, item in config.components["connectors"].items()
    }
    return make_plan(config.pipelines, connectors)


class Pipelines:
    """All pipelines of a collector."""

    def __init__(self, make_settings: MakeSettings, make_host: MakeHost, logger: logging.Logger) -> None:
        self._make_settings = make_settings
        self._make_host = make_host
        self._logger = logger
        self._state = State()

    @property
    def plan(self) -> Plan:
        return self._state.plan

    @property
    def members(self) -> Mapping[Node, Member]:
        return self._state.members

    def prepare(self, config: CollectorConfig, changed_extensions: frozenset[str] = frozenset()) -> State:
        """Plan the graph for ``config`` and create its new components, without starting them.

        Components that use one of the ``changed_extensions`` are created anew.

        Raises:
            PlanError: the graph is invalid; nothing has changed.
            StartError: a component cannot be created; nothing has changed.

        """
        state = State(plan_of(config))
        for node in state.plan.order:
            configured = config.components[_SECTIONS[node.kind]][ComponentID.parse(node.id)]
            signals = state.plan.signals(node) if node.kind in ("receiver", "exporter") else frozenset()
            member = self._state.members.get(node)
            outlets = state.plan.outlets.get(node, []) if node.kind == "connector" else []
            if member is None or not _is_same(member, configured, signals, outlets, changed_extensions):
                member = self._make(node, configured, signals, outlets)
            state.members[node] = member
        return state

    def _make(
        self, node: Node, configured: ConfiguredComponent, signals: frozenset[Signal], outlets: Sequence[str]
    ) -> Member:
        settings = self._make_settings(node, signals)
        member = Member(node, configured, signals, settings, None)
        given: dict[str, Any] = {"settings": settings}
        if node.kind == "receiver":
            member.links = {signal: Link() for signal in sorted(signals)}
            given["next"] = member.links
        elif node.kind == "connector":
            member.router = Router(outlets)
            given |= {"source": node.source, "signal": node.target, "next": member.router}
        elif node.kind == "processor":
            signal = Signal(node.pipeline.partition("/")[0])
            member.links = {signal: Link()}
            given |= {"signal": signal, "next": member.links[signal]}
        supported = configured.factory.signals
        for signal in signals or member.links:
            if signal not in supported:
                raise StartError(
                    f'failed to create "{node.id}" {node.kind} for data type "{signal}": telemetry type is not '
                    f"supported"
                )
        try:
            member.component = configured.factory.create(configured.config, given)
        except Exception as error:
            raise StartError(f'failed to create "{node.id}" {node.kind}: {one_sentence(error)}') from error
        if isinstance(member.component, StatelessProcessor):
            member.component.fault_logger = settings.logger
        if orphans := orphans_of(member.component):
            orphans.settings = settings
        return member

    async def exchange(self, state: State) -> list[Exception]:
        """Start the new components of ``state``, rewire, and stop the obsolete ones. Return the shutdown errors.

        Raises:
            StartError: a component failed to start; the previous graph keeps running.

        """
        before = self._state
        wiring = Wiring(state)
        fresh = [member for node, member in state.members.items() if before.members.get(node) is not member]
        started: list[Member] = []
        try:
            for member in fresh:
                if member.node.kind != "receiver":
                    wiring.lead(member)
                    await self._start(member)
                    started.append(member)
            wiring.lead_all()
            for member in fresh:
                if member.node.kind == "receiver":
                    await self._start(member)
                    started.append(member)
        except BaseException:
            Wiring(before).lead_all()
            await self._stop(started)
            raise
        self._state = state
        # a payload in a component that stays may be on its way through a fan-out of before
        await settle([member.component for member in reversed(before.members.values())])
        return await self._stop([m for node, m in before.members.items() if state.members.get(node) is not m])

    async def stop(self) -> list[Exception]:
        """Stop all components, receivers first, and return the shutdown errors."""
        state, self._state = self._state, State()
        return await self._stop(list(state.members.values()))

    async def _start(self, member: Member) -> None:
        member.host = self._make_host(member.node)
        component: Component = member.component
        try:
            await member.host.start(component)
        except Exception as error:
            raise StartError(f'failed to start "{member.node.id}" {member.node.kind}: {one_sentence(error)}') from error

    async def _stop(self, members: Sequence[Member]) -> list[Exception]:
        """Stop the started components, upstream before downstream, and return the shutdown errors.

        Receivers stop concurrently, as do exporters. Payloads that are being worked on in slices arrive first.
        """
        errors: list[Exception] = []
        components = [member.component for member in reversed(members)]
        for kind, group in groupby(reversed(members), key=lambda member: member.node.kind):
            of_kind = list(group)
            stages = [of_kind] if kind in ("receiver", "exporter") else [[member] for member in of_kind]
            for stage in stages:
                while kind != "receiver" and await drain(components):
                    pass
                await asyncio.gather(*(_stopped(member, errors) for member in stage))
        return errors


async def _stopped(member: Member, errors: list[Exception]) -> None:
    host, member.host = member.host, None
    if host is not None:
        await host.stop(member.component, errors)


def _is_same(
    member: Member,
    configured: ConfiguredComponent,
    signals: frozenset[Signal],
    outlets: Sequence[str],
    changed_extensions: frozenset[str],
) -> bool:
    uses: frozenset[str] = getattr(member.settings.extensions, "used", frozenset())
    return (
        member.configured.factory is configured.factory
        and member.configured.config == configured.config
        and member.signals == signals
        and (member.router is None or set(member.router.pipelines) == set(outlets))
        and not (uses & changed_extensions)
        and not (isinstance(member.component, Reloadable) and member.component.is_outdated())
    )
