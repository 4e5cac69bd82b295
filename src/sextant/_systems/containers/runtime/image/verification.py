"""Image verification before a pull.

Promises: every verifier must accept the image; one that crashes, hangs or failed to start rejects it. Upstream
counterpart: containerd's ``imageverifier``.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import orjson

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.programs import run_program
from sextant._shared.images.errors import VerificationError
from sextant._shared.images.oci.manifest import Descriptor
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.repository import Fetcher

VERIFY_SECONDS = 120.0
_REASON_BYTES = 1 << 15


class ImageVerifier(Protocol):
    """The interface of ``image-verifier`` plug-ins, which accept or reject an image before it is pulled."""

    async def verify(self, reference: Reference, descriptor: Descriptor, fetcher: Fetcher) -> None:
        """Verify the manifest or index (``descriptor``) that ``reference`` resolved to.

        ``fetcher`` reads the image's repository, for signatures. Raise ``VerificationError`` to reject the image.
        """
        ...


@dataclass(frozen=True, slots=True)
class Verifiers:
    """The running image verifiers, and the errors of those that failed to start, by id."""

    running: Mapping[str, ImageVerifier]
    failures: Mapping[str, str]
    clock: Clock

    def __bool__(self) -> bool:
        """Whether pulls need verification: a verifier failed to start, or a running one has something to enforce.

        Otherwise a repeated pull need not fetch the manifest.
        """
        return bool(self.failures) or not all(
            getattr(candidate, "is_idle", False) for candidate in self.running.values()
        )

    async def verify(self, reference: Reference, descriptor: Descriptor, fetcher: Fetcher) -> None:
        blocked = f"blocked pull of {reference} with digest {descriptor.digest} for reason"
        for name, reason in self.failures.items():
            raise VerificationError(f"image verifier {name} {blocked}: it did not start: {reason}")
        for name, verifier in self.running.items():
            try:
                async with timeout(self.clock, VERIFY_SECONDS):
                    await verifier.verify(reference, descriptor, fetcher)
            except Exception as error:
                raise VerificationError(f"image verifier {name} {blocked}: {one_sentence(error)}") from error


@dataclass(frozen=True, slots=True)
class BindirVerifier:
    """containerd's bindir verifier, which runs the programs in a directory. Here a missing directory rejects images."""

    bin_dir: str = ""
    max_verifiers: int = 10
    per_verifier_timeout: str = "10s"

    async def verify(self, reference: Reference, descriptor: Descriptor, fetcher: Fetcher) -> None:
        del fetcher
        programs = await asyncio.to_thread(lambda: sorted(Path(self.bin_dir).iterdir()))
        if 0 <= self.max_verifiers < len(programs):
            raise VerificationError(
                f"{self.bin_dir} holds {len(programs)} programs, max_verifiers is {self.max_verifiers}"
            )
        flags = ["-name", str(reference), "-digest", descriptor.digest]
        flags += ["-stdin-media-type", "application/vnd.oci.descriptor.v1+json"]
        for program in programs:
            outcome = await run_program(
                str(program), *flags, stdin=orjson.dumps(descriptor.to_json()), timeout_seconds=self._seconds()
            )
            if outcome.code:
                reason = outcome.out[:_REASON_BYTES].decode(errors="replace").strip()
                raise VerificationError(f"verifier {program.name} rejected image (exit code {outcome.code}): {reason}")

    def _seconds(self) -> float:
        try:
            return parse_seconds(self.per_verifier_timeout)
        except ValueError:
            raise VerificationError(
                f"per_verifier_timeout {self.per_verifier_timeout!r} is not a duration such as 10s"
            ) from None
