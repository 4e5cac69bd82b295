"""Adapts a WebAssembly guest to a plug-in: calls it per node and converts the results to masks and scores."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Annotated

import numpy as np
from msgspec import Meta, Struct, field

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.registry import Factory
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Limits
from sextant._shared.wasm.loading import load_module
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.framework import KIND, Plugin, Rejection
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.wasm.abi import HOST, NODE_FIELDS, Code, SchedulerGuest

REST_FACTOR = 20
"""After a failure, the module is not called for this multiple of the failed call's duration.

It runs on the scheduler's own thread, so a slow, failing module would otherwise stall all scheduling.
"""
_REFUSALS = (Code.UNSCHEDULABLE, Code.UNRESOLVABLE)


class WasmArgs(Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    guest_url: str = field(default="", name="guestURL")
    guest_config: str = ""
    log_severity: int = 0
    image_policy: str = ""
    timeout_seconds: Annotated[float, Meta(gt=0)] = 1.0
    """The time limit for one extension point, across all nodes."""


def wasm_factory(name: str) -> Factory[WasmArgs, Plugin]:
    return Factory(KIND, name, WasmArgs, lambda arguments, _: WasmPlugin(name, arguments, SystemClock()))


class WasmPlugin(Plugin):
    """A WebAssembly plug-in. A failure fails that pod's attempt, and the next attempt uses a new instance."""

    pod_fields = ("metadata", "spec")
    node_fields = tuple(NODE_FIELDS)

    def __init__(self, name: str, arguments: WasmArgs, clock: Clock) -> None:
        self.name = name
        self._arguments = arguments
        self._clock = clock
        with ThreadPoolExecutor(1) as thread:  # profiles are built by plain functions, in or outside an event loop
            self._module = thread.submit(
                asyncio.run, load_module(arguments.guest_url, HOST, arguments.image_policy)
            ).result()
        self._guest: SchedulerGuest | None = self._new_guest()
        self._columns = Columns()
        self._pod: PodInfo | None = None
        self._prefilter = (Code.SUCCESS, "")
        self._rests_until, self._failure = 0.0, ""

    def begin(self, pod: PodInfo, columns: Columns) -> None:  # noqa: ARG002
        self._columns, self._pod = columns, None

    def filter(self, pod: PodInfo, columns: Columns) -> list[Rejection]:
        refused: dict[tuple[Code, str], list[int]] = defaultdict(list)
        with self._turn(pod) as guest:
            for slot, node in columns.indexed_slots():
                guest.node = node.name
                if self._prefilter[0] is not Code.SUCCESS:
                    verdict = self._prefilter
                elif guest.only_nodes and node.name not in guest.only_nodes:
                    verdict = (Code.UNRESOLVABLE, "")
                else:
                    verdict = (guest.ask("filter", *_REFUSALS)[0], guest.reason)
                if verdict[0] in _REFUSALS:
                    refused[verdict].append(slot)
        return [
            Rejection(
                reason or f"node(s) didn't satisfy plugin(s) [{self.name}]",
                columns.where(slots),
                code is Code.UNSCHEDULABLE,
            )
            for (code, reason), slots in refused.items()
        ]

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        names = [columns.node(slot).name for slot in np.flatnonzero(feasible).tolist()]
        scores = np.zeros(columns.capacity)
        with self._turn(pod) as guest:
            guest.scores = dict.fromkeys(names, 0)
            if guest.ask("prescore", Code.SKIP)[0] is Code.SUCCESS:
                for name in names:
                    guest.node = name
                    guest.scores[name] = guest.ask("score")[1]
                guest.ask("normalizescore")
                scores[feasible] = [guest.scores[name] for name in names]
        return scores

    def reserve(self, pod: PodInfo, node: str) -> None:
        """Call Reserve and the later extension points at once, while the guest still has this pod's state."""
        with self._turn(pod) as guest:
            guest.node = node
            for point in ("reserve", "permit", "prebind"):
                guest.ask(point)

    def unreserve(self, pod: PodInfo, node: str) -> None:
        if self._guest:
            with self._turn(pod) as guest:
                guest.node = node
                guest.ask("unreserve")

    def _new_guest(self) -> SchedulerGuest:
        arguments = self._arguments
        return SchedulerGuest(
            self._module, Limits(arguments.timeout_seconds), arguments.guest_config, arguments.log_severity
        )

    @contextmanager
    def _turn(self, pod: PodInfo) -> Iterator[SchedulerGuest]:
        """Yield the guest after calling its ``prefilter``, which also resets its state from the previous pod."""
        begun = self._clock.monotonic()
        if begun < self._rests_until:
            raise WasmError(self._failure)
        try:
            self._guest = guest = self._guest or self._new_guest()
            with guest.turn():
                if pod is not self._pod:
                    self._pod, guest.pod, guest.columns = pod, pod.fields, self._columns
                    guest.only_nodes, guest.lines_logged = set(), 0
                    self._prefilter = (guest.ask("prefilter", Code.SKIP, *_REFUSALS)[0], guest.reason)
                yield guest
        except WasmError as error:
            self._guest, self._pod, self._failure = None, None, str(error)
            self._rests_until = begun + (self._clock.monotonic() - begun) * REST_FACTOR
            raise


FACTORY = wasm_factory("wasm")
