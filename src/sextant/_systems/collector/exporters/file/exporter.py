"""The ``file`` exporter: writes each request as a line of OTLP JSON, or as a length-prefixed protobuf message."""

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._systems.collector.component import Level, Payload, Settings, Signal
from sextant._systems.collector.exporters.file.config import FileConfig
from sextant._systems.collector.exporters.file.writer import RotatingFile
from sextant._systems.collector.exporters.obsreport import ExportCounters
from sextant._systems.collector.isolation import encoded
from sextant._systems.collector.net.compression import compress_off_loop
from sextant._systems.collector.pdata.items import Attributes
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._systems.collector.pdata.shallow import ResourcesData
from sextant._systems.collector.slicing import Sliced

_ZSTD_LEVEL: Final = 3


class FileExporter(Sliced):
    """Writes all signals to one file, or to one for each value of a resource attribute."""

    mutates = False

    def __init__(self, config: FileConfig, settings: Settings) -> None:
        if config.group_by.enabled and Signal.PROFILES in settings.signals:
            raise ValueError("'group_by' is not supported for profiles")
        if config.sending_queue is not None and config.sending_queue.enabled:
            settings.logger.warning("'sending_queue' has no effect: this exporter writes at once")
        self._config = config
        self._settings = settings
        self.needs = Level.FULL if config.format == "json" else Level.RAW
        self._files: dict[Path, RotatingFile] = {}
        self._counters = ExportCounters(settings)

    async def start(self, host: Host) -> None:
        if not self._config.group_by.enabled:
            self._file(Path(self._config.path))
        host.spawn(self._flush(host), name="flush")

    async def stop(self) -> None:
        files, self._files = self._files, {}
        _apply_to_all(RotatingFile.close, files.values())

    async def consume(self, payload: Payload) -> None:
        async with self._in_turn():  # keeps the order, and the files open
            await self._write(payload)

    async def _write(self, payload: Payload) -> None:
        with self._counters.exporting(payload) as report_left_out:
            entries, left_out = await encoded(lambda some: list(self._entries(some)), payload, self._settings.logger)
            report_left_out(left_out)
            for path, data in entries:
                framed = await self._framed(data)
                self._file(path).write(framed)

    def _entries(self, payload: Payload) -> Iterator[tuple[Path, bytes]]:
        """Yield what to append to which file."""
        if not self._config.group_by.enabled:
            yield Path(self._config.path), self._encoded(payload)
            return
        groups: dict[str, list[object]] = {}
        for entry in payload.resources().resources:
            segment = Attributes(entry.resource.attributes).get(self._config.group_by.resource_attribute)
            groups.setdefault(str(segment or "MISSING"), []).append(entry)
        for segment, entries in groups.items():
            part = Payload(payload.signal, [ResourcesData(resources=entries).SerializeToString()])
            # a sender must not choose files outside the place that was meant for it
            name = "/".join(piece for piece in segment.split("/") if piece not in ("", ".", ".."))
            yield Path(self._config.path.replace("*", name or "MISSING")), self._encoded(part)

    def _encoded(self, payload: Payload) -> bytes:
        if self._config.format != "json":
            return payload.data
        return to_json(Payload(payload.signal, payload.parts).message())  # a copy, so that the message is not kept

    async def _framed(self, data: bytes) -> bytes:
        if self._config.compression == "zstd":
            data = await compress_off_loop("zstd", data, _ZSTD_LEVEL)
        elif self._config.format == "json":
            return data + b"\n"
        return len(data).to_bytes(4, "big") + data

    def _file(self, path: Path) -> RotatingFile:
        file = self._files.pop(path, None)
        if file is None:
            is_grouped = self._config.group_by.enabled
            if is_grouped or self._config.create_directory:
                path.parent.mkdir(mode=int(self._config.directory_permissions, 8), parents=True, exist_ok=True)
            if len(self._files) >= self._config.group_by.max_open_files:
                oldest = next(iter(self._files))
                self._files[oldest].flush()  # on a full disk, closing would discard the buffered records
                self._files.pop(oldest).close()
            appends = self._config.append or is_grouped
            file = RotatingFile(path, self._config.rotation, self._settings.clock.now, appends=appends)
        self._files[path] = file
        return file

    async def _flush(self, host: Host) -> None:
        async for attempt in every(self._config.flush_interval or 1, "file flush", host.clock, self._settings.logger):
            with attempt:
                _apply_to_all(RotatingFile.flush, self._files.values())


def _apply_to_all(action: Callable[[RotatingFile], None], files: Iterable[RotatingFile]) -> None:
    """Flush or close every file, and only then raise the first error, since the files may be on different disks."""
    errors = []
    for file in files:
        try:
            action(file)
        except OSError as error:
            errors.append(error)
    if errors:
        raise errors[0]
