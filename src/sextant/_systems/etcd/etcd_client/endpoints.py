"""The client's endpoints: the current one, and those avoided after a recent failure."""

from collections.abc import Sequence
from dataclasses import replace

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.grpc import GrpcChannel
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS

# how long a member that failed comes last
AVOID_SECONDS = 5.0
# a reply may be as large as a range; etcd's own clients set no bound either
MESSAGE_BYTES = 2**31 - 1
KEEPALIVE_SECONDS = 5.0
KEEPALIVE_TIMEOUT_SECONDS = 3.0
# with no other member to turn to; kube-apiserver too bears 40 seconds of silence
_PATIENT_KEEPALIVE_TIMEOUT_SECONDS = 35.0
DEFAULT_PORT = 2379


class Endpoint:
    """An etcd member's endpoint and the client's connections to it."""

    def __init__(self, target: str, url: str, channel: GrpcChannel) -> None:
        self.target = target
        self.url = url
        self.channel = channel
        self.avoided_until = 0.0
        self.chosen_at = float("-inf")
        """When the member last proved healthy."""
        self.calls = 0
        """The number of calls in progress. Connections stay open while there are any."""

    def __repr__(self) -> str:
        return f"Endpoint({self.target!r})"


class Endpoints:
    """The cluster's endpoints. The current one is used until it fails.

    User-supplied endpoints are never dropped, because the cluster's advertised URLs may be unreachable.
    """

    def __init__(
        self,
        targets: Sequence[str],
        tls: ClientTLS | None,
        dial_seconds: float,
        clock: Clock,
        *,
        is_patient: bool = False,
    ) -> None:
        if not targets:
            raise ValueError("an etcd client wants at least one endpoint")
        self._tls = tls
        self._clock = clock
        limits = ClientLimits(connect_seconds=dial_seconds)
        silence = _PATIENT_KEEPALIVE_TIMEOUT_SECONDS if is_patient and len(targets) == 1 else KEEPALIVE_TIMEOUT_SECONDS
        h2 = replace(limits.h2, keepalive_timeout_seconds=silence)
        self._limits = replace(limits, h2=h2)
        self._named = dict.fromkeys(targets)
        self._members = [self._open(target) for target in self._named]
        self._dropped: list[Endpoint] = []
        self.has_answered = False
        """Whether any member has ever answered."""

    def __len__(self) -> int:
        return len(self._members)

    @property
    def targets(self) -> list[str]:
        return [member.target for member in self._members]

    @property
    def members(self) -> list[Endpoint]:
        return list(self._members)

    def current(self) -> Endpoint:
        """Return the member to use.

        That is the first that has not failed recently, else the one whose failure is the oldest.
        """
        now = self._clock.monotonic()
        for member in self._members:
            if member.avoided_until <= now:
                return member
        return min(self._members, key=lambda member: member.avoided_until)

    def failed(self, member: Endpoint, asked_at: float) -> bool:
        """Mark a member as failed, so that others are preferred, and return whether it was the current endpoint.

        ``asked_at`` is the monotonic time at which the failed request was sent. A member that has proved healthy since
        then is not marked, and the result is False.
        """
        if asked_at < member.chosen_at or member not in self._members:
            return False
        was_in_use = member is self.current()
        member.avoided_until = self._clock.monotonic() + AVOID_SECONDS
        self._members.remove(member)
        self._members.append(member)
        return was_in_use

    def works(self, member: Endpoint) -> None:
        member.avoided_until = 0.0
        self.has_answered = True

    def choose(self, member: Endpoint) -> None:
        """Make ``member`` the current endpoint."""
        self.works(member)
        member.chosen_at = self._clock.monotonic()
        if member in self._members:
            self._members.remove(member)
            self._members.insert(0, member)

    async def replace(self, targets: Sequence[str]) -> None:
        """Replace the discovered endpoints with the addresses ``targets``. User-supplied endpoints are kept.

        Connections to removed endpoints are closed after their last call ends.
        """
        wanted = {self._url(target): target for target in [*self._named, *targets]}
        kept = [member for member in self._members if member.url in wanted]
        known = {member.url for member in kept}
        self._dropped += [member for member in self._members if member.url not in wanted]
        self._members = kept + [self._open(target) for url, target in wanted.items() if url not in known]
        unused = [member for member in self._dropped if not member.calls]
        self._dropped = [member for member in self._dropped if member.calls]
        for member in unused:
            await member.channel.close()

    async def close(self) -> None:
        for member in [*self._members, *self._dropped]:
            await member.channel.close()

    def _url(self, target: str) -> str:
        """Return ``target`` as a full URL, defaulting to etcd's port, and to https if TLS is configured."""
        if target.startswith("unix:"):
            return target
        scheme, separator, address = target.rpartition("://")
        if not separator:
            scheme = "http" if self._tls is None else "https"
        elif scheme not in {"http", "https"}:
            return target  # the transport says what is wrong with it
        has_port = address.rpartition("]")[2].count(":") == 1
        return f"{scheme}://{address}" if has_port else f"{scheme}://{address}:{DEFAULT_PORT}"

    def _open(self, target: str) -> Endpoint:
        url = self._url(target)
        channel = GrpcChannel(
            url,
            self._tls if url.startswith("https://") else None,
            limits=self._limits,
            clock=self._clock,
            keepalive_seconds=KEEPALIVE_SECONDS,
            message_bytes=MESSAGE_BYTES,
            user_agent="sextant-etcd-client",
        )
        return Endpoint(target, url, channel)
