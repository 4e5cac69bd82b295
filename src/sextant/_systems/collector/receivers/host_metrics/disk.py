"""The ``disk`` and ``filesystem`` scrapers."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.files.mountinfo import parse_mounts
from sextant._systems.collector.receivers.host_metrics.base import NameMatch, ScraperConfig, chooser
from sextant._systems.collector.receivers.host_metrics.cpu import SCOPE
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog
from sextant._systems.collector.receivers.scraping.controller import ScrapeError

_SECTOR: Final = 512
_MILLISECONDS: Final = 1000


class DeviceMatch(NameMatch, frozen=True):
    """A filter that matches devices by name."""

    devices: list[str] = msgspec.field(default_factory=list)


class DiskConfig(ScraperConfig, frozen=True):
    """Configuration of the ``disk`` scraper. Without filters, it reports every device that has had any I/O."""

    catalog = catalog(
        f"{SCOPE}diskscraper",
        """
        system.disk.io | By | counter int | device direction | Bytes read and written
        system.disk.io_time | s | counter double | device | Time in which a disk worked
        system.disk.merged | {operations} | counter int | device direction | Operations that were joined to others
        system.disk.operation_time | s | counter double | device direction | Time that operations took
        system.disk.operations | {operations} | counter int | device direction | Operations
        system.disk.pending_operations | {operations} | updown int | device | Operations that wait
        system.disk.weighted_io_time | s | counter double | device | Time in which a disk worked, \
times the operations that waited
        """,
    )
    include: DeviceMatch = DeviceMatch()
    exclude: DeviceMatch = DeviceMatch()

    def scraper(self, files: HostFiles, clock: Clock) -> DiskScraper:
        del clock
        return DiskScraper(self, files)


class DiskScraper:
    """Scrapes disk I/O metrics from /proc/diskstats."""

    def __init__(self, config: DiskConfig, files: HostFiles) -> None:
        self._files = files
        self._is_chosen = chooser(
            config.include.test(config.include.devices, "device include filters"),
            config.exclude.test(config.exclude.devices, "device exclude filters"),
        )

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        for line in self._files.text("/proc/diskstats").splitlines():
            _, _, device, *values = line.split()
            numbers = list(map(int, values[:11]))
            if len(numbers) < 11 or not any(numbers) or not self._is_chosen(device):
                continue
            for direction, (count, merged, sectors, took) in zip(
                ("read", "write"), (numbers[:4], numbers[4:8]), strict=True
            ):
                where = {"device": device, "direction": direction}
                builder.add("system.disk.operations", count, **where)
                builder.add("system.disk.merged", merged, **where)
                builder.add("system.disk.io", sectors * _SECTOR, **where)
                builder.add("system.disk.operation_time", took / _MILLISECONDS, **where)
            builder.add("system.disk.pending_operations", numbers[8], device=device)
            builder.add("system.disk.io_time", numbers[9] / _MILLISECONDS, device=device)
            builder.add("system.disk.weighted_io_time", numbers[10] / _MILLISECONDS, device=device)


class TypeMatch(NameMatch, frozen=True):
    """A filter that matches file systems by type."""

    fs_types: list[str] = msgspec.field(default_factory=list)


class MountPointMatch(NameMatch, frozen=True):
    """A filter that matches file systems by mount point."""

    mount_points: list[str] = msgspec.field(default_factory=list)


class FilesystemConfig(ScraperConfig, frozen=True):
    """Configuration of the ``filesystem`` scraper.

    File systems without a device are reported only with ``include_virtual_filesystems``.
    """

    catalog = catalog(
        f"{SCOPE}filesystemscraper",
        """
        system.filesystem.inodes.usage | {inodes} | updown int | device mode mountpoint type state | Inodes of file \
systems
        system.filesystem.usage | By | updown int | device mode mountpoint type state | Space on file systems
        -system.filesystem.utilization | 1 | gauge double | device mode mountpoint type | Share of the space that is \
used
        """,
    )
    include_virtual_filesystems: bool = False
    include_devices: DeviceMatch = DeviceMatch()
    exclude_devices: DeviceMatch = DeviceMatch()
    include_fs_types: TypeMatch = TypeMatch()
    exclude_fs_types: TypeMatch = TypeMatch()
    include_mount_points: MountPointMatch = MountPointMatch()
    exclude_mount_points: MountPointMatch = MountPointMatch()

    def scraper(self, files: HostFiles, clock: Clock) -> FilesystemScraper:
        del clock
        return FilesystemScraper(self, files)


@dataclass(frozen=True, slots=True)
class Mount:
    """A mounted file system."""

    device: str
    place: str
    type: str
    options: tuple[str, ...]

    @property
    def attributes(self) -> dict[str, str]:
        mode = next((mode for mode in ("rw", "ro") if mode in self.options), "unknown")
        return {"device": self.device, "mode": mode, "mountpoint": self.place, "type": self.type}


class FilesystemScraper:
    """Scrapes the usage of each mounted file system."""

    def __init__(self, config: FilesystemConfig, files: HostFiles) -> None:
        self._files = files
        self._takes_virtual = config.include_virtual_filesystems
        self._devices = chooser(
            config.include_devices.test(config.include_devices.devices, "include_devices filter"),
            config.exclude_devices.test(config.exclude_devices.devices, "exclude_devices filter"),
        )
        self._types = chooser(
            config.include_fs_types.test(config.include_fs_types.fs_types, "include_fs_types filter"),
            config.exclude_fs_types.test(config.exclude_fs_types.fs_types, "exclude_fs_types filter"),
        )
        self._places = chooser(
            config.include_mount_points.test(config.include_mount_points.mount_points, "include_mount_points filter"),
            config.exclude_mount_points.test(config.exclude_mount_points.mount_points, "exclude_mount_points filter"),
        )

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        problems = []
        for mount in dict.fromkeys(self._mounts()):
            try:
                found = os.statvfs(self._place(mount.place))
            except OSError as error:
                problems.append(f"failed to read usage at {mount.place}: {error.strerror}")
                continue
            attributes = mount.attributes
            used = (found.f_blocks - found.f_bfree) * found.f_frsize
            free = found.f_bavail * found.f_frsize
            reserved = found.f_blocks * found.f_frsize - used - free
            for state, value in (("used", used), ("free", free), ("reserved", reserved)):
                builder.add("system.filesystem.usage", value, **attributes, state=state)
            for state, value in (("used", found.f_files - found.f_ffree), ("free", found.f_ffree)):
                builder.add("system.filesystem.inodes.usage", value, **attributes, state=state)
            if used + free:
                builder.add("system.filesystem.utilization", used / (used + free), **attributes)
        if problems:
            raise ScrapeError("; ".join(problems))

    def _mounts(self) -> Iterator[Mount]:
        """Yield the mounts to report, as PID 1 sees them."""
        try:
            text = self._files.text("/proc/1/mountinfo")
        except OSError:
            text = self._files.text("/proc/self/mountinfo")
        with_device = {
            line.strip() for line in self._files.text("/proc/filesystems").splitlines() if not line.startswith("nodev")
        } | {"zfs"}
        for entry in parse_mounts(text):
            type_, device = entry.file_system, entry.source
            mount = Mount(device, str(entry.point), type_, entry.options)
            is_wanted = self._takes_virtual or (type_ in with_device and device != "none")
            if is_wanted and self._devices(mount.device) and self._types(type_) and self._places(mount.place):
                yield mount

    def _place(self, place: str) -> str:
        root = self._files.root
        return place if f"{place}/".startswith(f"{root}/") else f"{root}{place}"
