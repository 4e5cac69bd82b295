"""The ``journald`` receiver: runs ``journalctl`` and emits the entries that it prints."""

import asyncio
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._shared.foundation.programs import started_program
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.interfaces import Storage
from sextant._systems.collector.receivers.journald.config import JournaldConfig
from sextant._systems.collector.receivers.stanza.emitter import LogEmitter
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.expressions import Stamp
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline
from sextant._systems.collector.reload_state import Handover

_SCOPE: Final = "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/journaldreceiver"
_READ_BYTES: Final = 1 << 18
_RESTART_SECONDS: Final = 2
_FLUSH_SECONDS: Final = 0.2


class Journald:
    """The ``journald`` receiver. The cursor moves only past entries that the pipeline has had."""

    def __init__(self, config: JournaldConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._sender = LogEmitter(next_[Signal.LOGS], settings, config.retry_on_failure, scope=_SCOPE)
        self._pipeline = LogPipeline(config.operators, settings.logger)
        self._stamp = Stamp(config.attributes, config.resource, settings.logger)
        self._tasks = TaskSet(self._on_failure)
        self._turn = asyncio.Lock()
        self._store: Path | None = None
        self._cursor = self._saved = self._unsaved = ""
        self._handover = Handover(settings.kept, settings.id, self._follow_from)

    async def start(self, host: Host) -> None:
        del host
        program = self._config.command("")[0]
        if shutil.which(program) is None:
            raise SextantError(f"journalctl command failed: {program!r} is not installed")
        if self._config.storage:
            storage = self._settings.extensions.get(self._config.storage, Storage)  # type: ignore[type-abstract]
            self._store = storage.directory("receiver", str(self._settings.id)) / "cursor"
            with suppress(FileNotFoundError):
                self._cursor = self._saved = await asyncio.to_thread(self._store.read_text)
        self._handover.join()
        if not self._handover.is_waiting:
            self._follow_from(self._cursor)

    def _follow_from(self, cursor: str) -> None:
        self._cursor = cursor
        self._tasks.spawn(self._follow(), name=f"{self._settings.id} journalctl")
        self._tasks.spawn(self._flush_on(), name=f"{self._settings.id} held back")

    async def stop(self) -> None:
        self._sender.is_ending = True
        try:
            async with self._turn:
                await self._tasks.cancel()
            await self._flush(is_end=True)
        finally:
            self._handover.leave(self._cursor)

    async def _follow(self) -> None:
        async for attempt in every(
            _RESTART_SECONDS,
            "journalctl",
            self._settings.clock,
            self._settings.logger,
            first_after=0,
            complaint="journalctl command failed",
        ):
            with attempt:
                code = await self._run()
                self._settings.logger.error("journalctl command exited", extra={"code": code})

    async def _run(self) -> int:
        pipe, command = asyncio.subprocess.PIPE, self._config.command(self._cursor)
        async with started_program(*command, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe) as process:
            assert process.stdout is not None
            assert process.stderr is not None
            async with asyncio.TaskGroup() as group:
                group.create_task(self._read(process.stdout))
                while text := await process.stderr.read(_READ_BYTES):
                    self._settings.logger.error("journalctl says: %s", text.decode(errors="replace").strip())
            return await process.wait()

    async def _read(self, output: asyncio.StreamReader) -> None:
        splitter = LineSplitter()
        while data := await output.read(_READ_BYTES):
            if not (lines := splitter.feed(data)):
                continue
            read = [found for line in lines if (found := self._entry(line)) is not None]
            async with self._turn:
                if not await self._sender.send(self._pipeline.run([entry for entry, _ in read], self._now())):
                    return
                self._cursor = read[-1][1] if read else self._cursor

    def _entry(self, line: bytes) -> tuple[Entry, str] | None:
        """Return the entry of a line with its cursor, or None if the line is not one."""
        try:
            body = orjson.loads(line)
            entry = Entry(body, time=int(body.pop("__REALTIME_TIMESTAMP")) * 1000, observed=self._now())
            cursor = str(body["__CURSOR"])
            message = body.get("MESSAGE")
            if self._config.convert_message_bytes and isinstance(message, list):
                body["MESSAGE"] = bytes(byte for byte in message if isinstance(byte, int)).decode(errors="replace")
            self._stamp.apply([entry])
        except Exception as error:  # noqa: BLE001 - it costs this line only
            self._settings.logger.warning("Failed to parse journal entry", extra={"error": repr(error)})
            return None
        if self._config.include_log_record_original:
            entry.attributes["log.record.original"] = line.decode(errors="replace").strip()
        return entry, cursor

    async def _flush_on(self) -> None:
        async for attempt in every(_FLUSH_SECONDS, "journald flush", self._settings.clock, self._settings.logger):
            with attempt:
                async with self._turn:
                    await self._flush()

    async def _flush(self, *, is_end: bool = False) -> None:
        await self._sender.send(self._pipeline.flush(self._now(), is_end=is_end))
        cursor = self._cursor
        if self._store is not None and cursor != self._saved:
            try:
                await asyncio.to_thread(write_atomic, self._store, cursor)
            except OSError as error:
                if cursor != self._unsaved:  # every flush retries, but only the first warns
                    self._settings.logger.warning("Failed to save the cursor", extra={"error": one_sentence(error)})
                self._unsaved = cursor
            else:
                self._saved = cursor

    def _now(self) -> int:
        return int(self._settings.clock.now() * 1e9)

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)
