"""The recording of one pod sandbox."""

import asyncio
import contextlib
import socket
from pathlib import Path

from msgspec.structs import replace

from sextant._shared.foundation.clock import Clock, Timer, call_later
from sextant._shared.foundation.linux.conntrack import local_addresses
from sextant._shared.foundation.linux.netns import run_inside
from sextant._shared.kube.kinds.flows import PodRecord
from sextant._systems.kubernetes.node.flows import connections
from sextant._systems.kubernetes.node.flows.lookups import Lookups, lost_replies, open_tap, udp_payload
from sextant._systems.kubernetes.node.flows.netlink import MAX_ELEMENTS, Table

_PAUSE_SECONDS = 0.25
_REPLIES_AT_ONCE = 256
"""With the pause, this bounds the time that a pod's lookups cost the node. Further replies are an overflow."""
_MAX_OWN_ADDRESSES = 64


class SandboxRecording:
    """Observes a network namespace. Its sockets keep that alive, so it can be read after the sandbox has ended.

    ``identity`` is the sandbox's record without any flows.
    """

    def __init__(self, sandbox_id: str, identity: PodRecord, lookups: Lookups, clock: Clock) -> None:
        self.sandbox_id = sandbox_id
        self.identity = identity
        self._lookups = lookups
        self._clock = clock
        self._netns = Path()
        self._table: Table | None = None
        self._tap: socket.socket | None = None
        self._pause: Timer | None = None
        self._lock = asyncio.Lock()

    async def start(self, netns: Path) -> None:
        """Start counting, or take over the counts of an earlier agent. Raises ``OSError``."""
        self._netns = netns
        async with self._lock:
            await asyncio.to_thread(run_inside, netns, self._open)
            self._await_replies()

    async def close(self) -> None:
        async with self._lock:
            if self._pause is not None:
                self._pause.cancel()
            if self._tap is not None:
                asyncio.get_running_loop().remove_reader(self._tap)
                self._tap.close()
            table = self._table
            self._tap = self._table = None
            if table is not None:
                await asyncio.to_thread(table.close)  # may wait for a grace period of the kernel

    async def read(self) -> PodRecord:
        async with self._lock:
            if self._table is None:
                return self.identity
            try:
                record = await asyncio.to_thread(self._read_connections, self._table)
            except OSError as error:
                return replace(self.identity, problem=f"its nftables table was removed or changed: {error.strerror}")
            self._take_replies()
        now = self._clock.now()
        names = self._lookups.names()
        return replace(
            record,
            flows=tuple(replace(flow, name=names.get(flow.address, "")) for flow in record.flows),
            lookups=tuple(self._lookups.failures(record.pod, now)),
            overflowed=record.overflowed or self._lookups.has_overflowed(now),
        )

    def _open(self) -> None:
        with contextlib.ExitStack() as on_failure:
            table = on_failure.enter_context(contextlib.closing(Table(connections.TABLE)))
            connections.start_counting(table)
            self.identity = replace(self.identity, addresses=_own_addresses())
            self._tap = open_tap()
            self._table = table
            on_failure.pop_all()

    def _read_connections(self, table: Table) -> PodRecord:
        sockets: list[str] = []
        if self.identity.ended is None:
            with contextlib.suppress(OSError):  # it has just ended
                sockets, addresses = run_inside(self._netns, lambda: ([*connections.tcp_sockets()], _own_addresses()))
                self.identity = replace(self.identity, addresses=addresses or self.identity.addresses)
        now = self._clock.now()
        counts = connections.read_counts(table, self._clock)
        established = connections.open_connections(sockets, counts.sent)
        has_missed = connections.has_missed_calls(table, self._clock)
        flows = tuple(connections.flows_of(self.identity.pod, counts, established, now, is_complete=not has_missed))
        is_cut_off = len(sockets) >= connections.MAX_SOCKETS or len(established) >= MAX_ELEMENTS
        return replace(self.identity, flows=flows, overflowed=has_missed or is_cut_off)

    def _await_replies(self) -> None:
        if self._tap is not None:
            asyncio.get_running_loop().add_reader(self._tap, self._replies_arrived, self._tap)

    def _replies_arrived(self, tap: socket.socket) -> None:
        asyncio.get_running_loop().remove_reader(tap)
        self._pause = call_later(self._clock, _PAUSE_SECONDS, self._await_replies)
        self._take_replies()

    def _take_replies(self) -> None:
        assert self._tap is not None
        with contextlib.suppress(BlockingIOError):
            for _ in range(_REPLIES_AT_ONCE):
                self._lookups.note(udp_payload(self._tap.recv(4096)), self._clock.now())
        self._lookups.note_losses(lost_replies(self._tap), self._clock.now())


def _own_addresses() -> tuple[str, ...]:
    """Return the addresses in this thread's network namespace. A Docker container has one for each of its networks."""
    addresses = sorted(local_addresses(Path("/proc/thread-self/net/fib_trie")))
    return tuple(address for address in addresses if not address.startswith("127."))[:_MAX_OWN_ADDRESSES]
