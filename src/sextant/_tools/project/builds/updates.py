"""Notes builds and file syncs in the project's record, from which the console shows them."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Mapping, Sequence
from http import HTTPStatus

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.secrets import MASK, is_secret_name, mask_secrets
from sextant._shared.foundation.terminal import without_sequences
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.project_updates import Outcome, Update, update_entry
from sextant._shared.kube.kinds.projects import RECORD_PREFIX
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.project import Source

logger = logging.getLogger("sextant.dev")

_MAX_ERROR_LENGTH = 4000
_MIN_SECRET_LENGTH = 4
_WRITE_SECONDS = 10.0
_RENEW_SECONDS = 15.0
_LEASE_SECONDS = 60.0


class UpdateRecorder:
    """Writes the updates of one project. One that cannot be written fails nothing, and goes with the next."""

    def __init__(self, client: RestClient, options: DevOptions, namespace: str) -> None:
        self._client = client
        self._options = options
        self._namespace = namespace
        self._unwritten: dict[str, str | None] = {}
        self._failed_syncs: set[str] = set()
        self._lock = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def building(self, sources: Sequence[Source]) -> AsyncIterator[None]:
        """Record the block as a build of the ``sources``, which share an image."""
        clock = self._client.clock
        began = clock.monotonic()

        async def note(outcome: Outcome, error: str = "") -> None:
            update = Update(outcome, clock.now(), round(clock.monotonic() - began, 3), error)
            for source in sources:
                self._unwritten |= update_entry("build", source.name, update)
                if outcome == "succeeded":  # the image has the edits
                    self._unwritten |= update_entry("sync", source.name, None)
                    self._failed_syncs.discard(source.name)
            await self.flush()

        try:
            async with self._running(sources):
                yield
        except asyncio.CancelledError:
            await note("interrupted")
            raise
        except Exception as error:
            await note("failed", _error_text(error, sources[0], self._options.build.build_args))
            raise
        await note("succeeded")

    @contextlib.asynccontextmanager
    async def _running(self, sources: Sequence[Source]) -> AsyncIterator[None]:
        """Record a running build, and keep that from expiring until the block ends."""
        clock = self._client.clock
        began = clock.now()

        def renew() -> None:
            update = Update("running", began, expires=clock.now() + _LEASE_SECONDS)
            for source in sources:
                self._unwritten |= update_entry("build", source.name, update)

        async def keep_renewing() -> None:
            await asyncio.shield(self.flush())  # the build does not wait for it
            async for attempt in every(_RENEW_SECONDS, "renewal of a build record", clock, logger):
                with attempt:
                    renew()
                    await asyncio.shield(self.flush())  # a write that is cut off could arrive after the outcome

        renew()
        renewing = asyncio.create_task(keep_renewing(), name="build record")
        try:
            yield
        finally:
            renewing.cancel()

    async def note_sync(self, source: Source, *, has_copied: bool) -> None:
        """Record a successful sync if it has copied files or follows a failed one, as after an undone edit."""
        if has_copied or source.name in self._failed_syncs:
            self._failed_syncs.discard(source.name)
            self._unwritten |= update_entry("sync", source.name, Update("succeeded", self._client.clock.now()))
            await self.flush()

    async def note_failed_sync(self, source: Source, error: DevError) -> None:
        self._failed_syncs.add(source.name)
        text = _error_text(error, source, self._options.build.build_args)
        self._unwritten |= update_entry("sync", source.name, Update("failed", self._client.clock.now(), error=text))
        await self.flush()

    async def flush(self) -> None:
        """Write the pending updates to the project's record.

        In another cluster, the record may not exist yet, or ever.
        """
        async with self._lock:
            if not self._unwritten:
                return
            try:
                with suppress_status(HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
                    await self._write(dict(self._unwritten))
            except (StatusError, TransportError, TimeoutError) as error:
                logger.warning("the console may show an earlier build or sync: %s", one_sentence(error))

    async def _write(self, data: dict[str, str | None]) -> None:
        async with timeout(self._client.clock, _WRITE_SECONDS):
            await self._client.patch(CONFIGMAPS, RECORD_PREFIX + self._options.name, {"data": data}, self._namespace)
        self._unwritten = dict(self._unwritten.items() - data.items())


def _error_text(error: Exception, source: Source, build_args: Mapping[str, str]) -> str:
    """Return an error without the secrets that the build was given, and without what looks like one."""
    text = without_sequences(str(error) if isinstance(error, DevError) else one_sentence(error))
    secrets = [value.decode(errors="replace") for value in source.secrets.values.values()]
    secrets += [value for name, value in (*source.build_args.items(), *build_args.items()) if is_secret_name(name)]
    lines = {line.strip() for secret in secrets for line in secret.splitlines()}
    values = {line.partition("=")[2].strip(" \"'") for line in lines}  # a secret may be a file of variables
    for secret in sorted(lines | values, key=len, reverse=True):
        if len(secret) >= _MIN_SECRET_LENGTH:
            text = text.replace(secret, MASK)
    text = mask_secrets(text).encode(errors="backslashreplace").decode()
    half = _MAX_ERROR_LENGTH // 2
    return text if len(text) <= _MAX_ERROR_LENGTH else f"{text[:half]}\n…\n{text[-half:]}"
