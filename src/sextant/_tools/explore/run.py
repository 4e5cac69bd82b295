"""One run: a fresh cluster, the controller, the scenario and at most one fault.

Each write of the scenario waits until the controller is quiet. That divides all runs into the same steps.
"""

import asyncio
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.children.processes import Child, started
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._shared.wire.http.messages import NO_BODY, BodyStream, Reply, Request, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.request.watch_socket import upgrade_watch
from sextant._tools.explore.activity import is_runnable
from sextant._tools.explore.calls import Call, is_success, resource_version
from sextant._tools.explore.canonical import canonical_state
from sextant._tools.explore.controller import TICK_SECONDS, Controller
from sextant._tools.explore.faults import STALE_VIEWS, ExploreError, Fault, Kind
from sextant._tools.explore.mirror import Mirror
from sextant._tools.explore.oracle import WRONGLY_DELETED, Reference
from sextant._tools.explore.records import Record, Step
from sextant._tools.simulation.cluster import ADMIN, MASTERS
from sextant._tools.testkit.manifests import apply_manifests
from sextant._tools.testkit.session import Session, SessionOptions, session

if TYPE_CHECKING:
    from sextant._tools.explore import local
else:
    local = DeferredModule("sextant._tools.explore.local")

_CONTROLLER = "controller"
_BLOCKED_SECONDS = 1.0
"""A scenario that idles so much longer than in clean runs is waiting for the controller."""
_STALE_SECONDS = 10.0
_PORT_CONFLICT = re.compile(r"address already in use|EADDRINUSE|only one usage of each socket address", re.IGNORECASE)


@dataclass(frozen=True, slots=True, kw_only=True)
class RunSpec:
    """What to run. A run ends when it matches ``reference``, or else after ``patience`` seconds of idle time."""

    session: SessionOptions
    controller: Sequence[str]
    scenario: Sequence[str]
    fault: Fault | None = None
    reference: Reference | None = None
    quiet_seconds: float = 0.2
    patience: float = 2.5
    hold_seconds: float = _BLOCKED_SECONDS
    """How long broken watches outlast a wait of the scenario, which may time out and go on."""
    skipped_revisions: int = 0
    setup: Sequence[str] = ()
    """Runs first, and its writes are not steps. Without ``controller``, the first local program is explored."""


async def execute(spec: RunSpec) -> Record:
    """Carry out a run. If that is impossible, the record's ``error`` says why."""
    record = Record()
    options = spec.session if spec.controller else replace(spec.session, manifests=())  # its pod needs the proxy first
    try:
        async with session(options) as active:
            await _Run(spec, active, record).execute()
    except* SextantError as errors:
        error: BaseException = errors
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        record.error = str(error)
    return record


def _controller_type(spec: RunSpec) -> type[Controller]:
    return Controller if spec.controller else local.PodController


class _Run:
    def __init__(self, spec: RunSpec, active: Session, record: Record) -> None:
        self._spec, self._session, self._record = spec, active, record
        self._clock = SystemClock()
        self._upstream = active.cluster.api.server.handler
        self._mirror = Mirror(active.cluster.api.server.engine, record)
        self._controller = _controller_type(spec)(active.cluster, self._mirror, record, spec.fault)
        self._controller.is_installed.clear()
        self._proxy = self._controller.proxy
        self._stepping = asyncio.Lock()
        self._last_seen: list[JSONObject] = []
        """The state at the scenario's last contact with the cluster."""
        pki = active.cluster.pki
        pair = pki.server()
        tls = ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file))
        self._server = HttpServer(
            self._handle, [TCPListener("127.0.0.1", 0, tls)], Limits(drain_seconds=0.1), guard=None
        )

    @property
    def _step(self) -> int:
        return len(self._record.steps) - 1

    @property
    def _is_hiding_state(self) -> bool:
        """Whether watches are broken and must stay so until a later step."""
        return self._proxy.is_holding and self._spec.fault is not None and self._step < self._spec.fault.last_step

    async def execute(self) -> None:
        record, log = self._record, self._session.directory / "controller.log"
        await self._mirror.skip_revisions(self._spec.skipped_revisions)
        try:
            async with running({"proxy": self._server}), asyncio.TaskGroup() as group:
                supervising = self._controller.supervise(self._spec.controller, self._environment(_CONTROLLER), log)
                tasks = [group.create_task(work) for work in (self._mirror.follow(), supervising, self._play())]
                while not tasks[-1].done() and not record.unsettled:
                    await asyncio.wait(tasks[-1:], timeout=0.25)
                for task in tasks:
                    task.cancel()
                record.objects = list(self._mirror.objects.values())
        finally:
            record.controller_output += _tail(log)
            record.scenario_output = _tail(log.with_name("scenario.log"))
            if local := self._session.cluster.local:
                record.warnings = [*local.warnings(), *local.unused()]
            texts = (record.controller_output, record.scenario_output, *record.warnings)
            record.has_port_conflict = any(map(_PORT_CONFLICT.search, texts))
        is_clean = self._spec.fault is None and not (record.scenario_failure or record.unsettled)
        if is_clean and local and (unused := local.unused()):
            raise ExploreError(unused[0])

    def _environment(self, user: str) -> dict[str, str]:
        pki, path = self._session.cluster.pki, self._session.directory / f"{user}.kubeconfig"
        pair, server = pki.client(user, user, MASTERS), f"https://127.0.0.1:{self._server.addresses[0][1]}"
        write(path, single_user(server, user, pki.ca_bundle(), pair.certificate.read_bytes(), pair.key.read_bytes()))
        return {**self._session.environment, "KUBECONFIG": str(path)}

    async def _handle(self, request: Request) -> Reply:
        if request.peer.identity is None:  # the API server checks a token, or refuses
            return await self._upstream(request)
        call = await Call.read(request)
        if call.info.verb == "watch" and request.is_websocket:  # faults are injected into the plain stream
            plain = Request("GET", request.path, request.raw_query, request.headers.copy(), request.peer, NO_BODY)
            plain.headers.remove("upgrade")
            return upgrade_watch(request, await self._handle(plain))
        if request.peer.identity.common_name == _CONTROLLER:
            return await self._proxy.handle(call)
        reply = await (self._take_step(call) if call.is_write else self._upstream(request))
        self._note_contact()
        if not isinstance(reply, StreamingResponse):
            return reply

        def start(stream: BodyStream) -> None:
            stream.on_closed(self._note_contact)
            reply.start(stream)

        return replace(reply, start=start)

    def _note_contact(self) -> None:
        self._last_seen = list(self._mirror.objects.values())

    async def _install(self) -> None:
        if not self._spec.controller:
            await apply_manifests(self._session.cluster.client(), self._spec.session.manifests)
        if self._spec.setup:
            log = self._session.directory / "setup.log"
            async with started(self._spec.setup, self._session.environment, log) as setup:
                if code := await setup.wait():
                    raise ExploreError(f"--setup exited with code {code}:\n{_tail(log, 2000).rstrip()}")
        self._controller.is_installed.set()

    async def _play(self) -> None:
        await self._install()
        await self._settle()
        self._controller.note_started()
        log = self._session.directory / "scenario.log"
        async with started(self._spec.scenario, self._environment(ADMIN), log) as scenario:
            self._record.scenario_failure = await self._follow(scenario)
            was_stopped = scenario.returncode is None
        if self._record.scenario_failure and self._is_hiding_state:
            self._record.blocked_step = self._step
            return
        async with self._stepping:
            await self._finish_step()
            if self._proxy.is_holding:
                await self._break_watches()
        if not was_stopped:
            await self._await_recovery()

    async def _follow(self, scenario: Child) -> str:
        """Wait for the scenario, and return how it failed, if it did."""
        usual = self._spec.reference.idle_seconds if self._spec.reference else []
        while scenario.returncode is None:
            is_working = is_runnable(scenario.pid) or is_runnable(scenario.reaper_pid)  # which cleans up after its exit
            if self._stepping.locked() or not self._controller.is_up.is_set() or is_working:
                await self._clock.sleep(TICK_SECONDS)
                continue
            step, allowed = self._record.steps[-1], usual[self._step] if self._step < len(usual) else math.inf
            step.idle_seconds += await self._controller.tick()
            if self._is_hiding_state:
                if step.idle_seconds > 1.5 * allowed + self._spec.hold_seconds:
                    return "it waited for the controller, whose watches were broken"
            elif self._proxy.is_holding:
                if step.idle_seconds > 1.5 * allowed + _BLOCKED_SECONDS:
                    async with self._stepping:
                        await self._break_watches()
                    step.idle_seconds = 0
            elif step.idle_seconds > 2 * allowed + self._spec.patience:
                return f"it still waited {step.idle_seconds:.0f} s after its {step.verb} of {step.target}"
        return f"it exited with code {scenario.returncode}" if scenario.returncode else ""

    async def _take_step(self, call: Call) -> Reply:
        async with self._stepping:
            await self._finish_step()
            self._record.steps.append(Step(call.info.verb, f"{call.info.group_resource} {call.name}"))
            fault = self._spec.fault
            kind = fault.kind if fault and fault.write is None and fault.step == self._step else None
            if kind is Kind.MISSED:
                self._proxy.hold_watches()
            before = await self._mirror.revision()
            reply = await self._upstream(call.request)
            if not is_success(reply):  # a retry is the same step
                self._record.steps.pop()
            elif kind in STALE_VIEWS:
                self._proxy.stale_resource = call.info.group_resource if kind is Kind.SKEWED else None
                version = resource_version(reply) or 0
                self._proxy.stale_revision = version if version > before else await self._mirror.revision()
            return reply

    async def _finish_step(self) -> None:
        await self._settle()
        if self._spec.fault is None or self._spec.fault.last_step != self._step:
            return
        if self._proxy.is_holding:
            await self._break_watches()
        elif self._proxy.stale_revision and not self._record.has_fired:
            await self._controller.kill()
            self._proxy.is_stale = True
            try:
                await self._controller.await_quiet(2 * self._spec.quiet_seconds, _STALE_SECONDS)
                # Causes before effects: caches that raced to catch up would give results that do not replay.
                self._proxy.catch_up({step.target.split()[0] for step in self._record.steps[1:]})
                await self._controller.await_quiet(TICK_SECONDS, _STALE_SECONDS)
            finally:
                self._proxy.catch_up()
            await self._settle()

    async def _break_watches(self) -> None:
        assert self._spec.fault is not None
        count = len(self._proxy.watches)
        self._record.has_fired |= self._proxy.expire_watches() and self._step == self._spec.fault.last_step
        await self._controller.await_watches(count)
        await self._settle()

    async def _settle(self) -> None:
        if not await self._controller.await_quiet(self._spec.quiet_seconds):
            self._record.unsettled = f"{self._mirror.last_changed} keeps changing in step {self._step}"

    async def _await_recovery(self) -> None:
        """Give delayed retries their time, for as long as they can still change the result."""
        idle, changes = 0.0, -1
        while idle < self._spec.patience:
            if changes != self._mirror.changes:
                if changes >= 0:
                    await self._settle()
                    idle += self._spec.quiet_seconds
                changes = self._mirror.changes
                if self._is_decided():
                    return
            idle += await self._controller.tick()

    def _is_decided(self) -> bool:
        record, reference = self._record, self._spec.reference
        record.objects = list(self._mirror.objects.values())
        if reference is None:
            return bool(record.scenario_failure)
        if record.scenario_failure:
            seen = canonical_state(replace(record, objects=self._last_seen), reference.names)
            record.recovered_late = seen != canonical_state(record, reference.names)
            return record.recovered_late
        return all(found.symptom == WRONGLY_DELETED for found in reference.compare(record, self._spec.fault))


def _tail(path: Path, size: int = 16384) -> str:
    if not path.exists():
        return ""
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - size))
        return file.read(size).decode(errors="replace")
