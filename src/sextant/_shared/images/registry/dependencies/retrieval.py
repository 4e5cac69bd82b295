"""One request for a dependency: the rules that apply to it, its audit records, and what it is served."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.images.registry.audit import AuditLog
from sextant._shared.images.registry.dependencies.cache import Receive
from sextant._shared.images.registry.dependencies.download import Download
from sextant._shared.images.registry.dependencies.errors import ChecksumError, DeniedError
from sextant._shared.images.registry.dependencies.rules import Rules


@dataclass(frozen=True, slots=True)
class Served:
    content: bytes | Path | Download
    content_type: str


class Retrieval:
    """``details`` go into every record. They say who asks, and after ``require`` what for.

    ``accept`` is the request's ``Accept`` header.
    """

    def __init__(
        self, ecosystem: str, rules: Rules, audit: AuditLog, details: dict[str, str], accept: str = ""
    ) -> None:
        self.accept = accept
        self._ecosystem = ecosystem
        self._rules = rules
        self._audit = audit
        self._details = details | {"ecosystem": ecosystem}
        self._is_rejected = False

    def refusal(self, name: str, version: str) -> str:
        return self._rules.refusal(self._ecosystem, name, version)

    def require(self, name: str, version: str = "", *, may_be_probe: bool = False) -> None:
        """Raise ``DeniedError`` if the rules deny this version or, without one, the whole package.

        To find a package's module, ``go`` asks for the versions of each parent path. Such a request ``may_be_probe``,
        and for a parent of an allowed module its refusal is recorded as a probe.
        """
        self._details |= {"package": name} | ({"version": version} if version else {})
        if refusal := self.refusal(name, version):
            is_probe = may_be_probe and self._rules.is_only_parent(name)
            self.record("probe" if is_probe else "denied", reason=refusal)
            raise DeniedError(refusal)

    def record(self, action: str, **details: str) -> None:
        self._audit.append(f"dependency-{action}", self._details | details, durable=False)

    def record_rejection(self, refusal: ChecksumError) -> None:
        """Record a mismatch, once for this request."""
        if not self._is_rejected:
            self.record("rejected", reason=str(refusal))
            self._is_rejected = True

    def audited(self, receive: Receive) -> Receive:
        """Return a ``receive`` whose mismatch is recorded even if the client has left by then."""

        async def receive_audited(download: Download) -> None:
            try:
                await receive(download)
            except ChecksumError as refusal:
                self.record_rejection(refusal)
                raise

        return receive_audited

    async def record_fetch(self, **details: str) -> None:
        """Durably record that a file is about to enter the cache."""
        await asyncio.to_thread(self._audit.append, "dependency-fetch", self._details | details)
