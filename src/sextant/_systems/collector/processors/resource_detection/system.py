"""The ``system`` detector: host and operating system attributes."""

import asyncio
import os
import socket
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

from sextant._systems.collector.ottl.values import Value
from sextant._systems.collector.processors.resource_detection.environment import DetectionError

_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64", "i686": "x86", "armv7l": "arm32", "ppc64le": "ppc64"}
_CPU: Final = {
    "vendor_id": "host.cpu.vendor.id",
    "cpu family": "host.cpu.family",
    "model": "host.cpu.model.id",
    "model name": "host.cpu.model.name",
    "stepping": "host.cpu.stepping",
}
_RELEASE: Final = {"NAME": "os.name", "VERSION_ID": "os.version", "BUILD_ID": "os.build_id"}


async def detect(root: Path, wanted: frozenset[str], sources: Sequence[str]) -> dict[str, Value]:
    """Detect host and operating system attributes from the files under ``root``.

    ``wanted`` names the enabled attributes. ``sources`` lists where to get the host name, in order of preference; the
    default is ``dns``, then ``os``.

    Raises:
        DetectionError: no source gives the host name.

    """
    found: dict[str, Value] = {"os.type": "linux", "host.name": await _name(sources or ("dns", "os"))}
    machine = os.uname()
    found["host.arch"] = _ARCHITECTURES.get(machine.machine, machine.machine)
    release = _release(root)
    found |= {key: release[name] for name, key in _RELEASE.items() if name in release}
    if "os.build_id" in found:
        found["os.build.id"] = found["os.build_id"]
    found["os.description"] = (
        f"{release.get('NAME', '')} {release.get('VERSION', '')}".strip() + f" ({' '.join(machine)})"
    )
    identifier = next((text for text in map(_text, _id_files(root)) if text), "")
    if identifier:
        found["host.id"] = identifier
    if any(name.startswith("host.cpu.") for name in wanted):
        found |= _cpu(root)
    interfaces = sorted(path for path in (root / "sys/class/net").glob("*") if path.name != "lo")
    found["host.interface"] = [path.name for path in interfaces]
    found["host.mac"] = [
        address.upper().replace(":", "-") for address in (_text(path / "address") for path in interfaces) if address
    ]
    found["host.ip"] = [*_ipv4(root), *_ipv6(root)]
    return {key: value for key, value in found.items() if value != []}


async def _name(sources: Sequence[str]) -> str:
    name = socket.gethostname()
    loop = asyncio.get_running_loop()
    for source in sources:
        if source == "os":
            return name
        try:
            (*_, canonical, address), *_ = await loop.getaddrinfo(name, None, flags=socket.AI_CANONNAME)
            if source == "lookup":
                canonical, _ = await loop.getnameinfo((str(address[0]), 0), socket.NI_NAMEREQD)
        except OSError:
            continue
        if canonical:
            return str(canonical).rstrip(".")
    raise DetectionError("all hostname sources failed to get hostname")


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


def _id_files(root: Path) -> tuple[Path, ...]:
    return root / "etc/machine-id", root / "var/lib/dbus/machine-id"


def _release(root: Path) -> dict[str, str]:
    text = _text(root / "etc/os-release") or _text(root / "usr/lib/os-release")
    pairs = (line.partition("=") for line in text.splitlines())
    return {name: value.strip("\"'") for name, _, value in pairs if value}


def _cpu(root: Path) -> dict[str, Value]:
    """Return the attributes of the first CPU."""
    found: dict[str, Value] = {}
    for line in _text(root / "proc/cpuinfo").split("\n\n")[0].splitlines():
        name, _, value = (part.strip() for part in line.partition(":"))
        if name in _CPU:
            found[_CPU[name]] = value
        elif name == "cache size" and value.split()[0].isdigit():
            found["host.cpu.cache.l2.size"] = int(value.split()[0])
    return found


def _ipv4(root: Path) -> Iterator[str]:
    """Yield the host's local IPv4 addresses, read from ``/proc/net/fib_trie``."""
    address, seen = "", set()
    for line in _text(root / "proc/net/fib_trie").splitlines():
        words = line.split()
        if words[:1] == ["|--"]:
            address = words[1]
        elif words == ["/32", "host", "LOCAL"] and address not in seen and not IPv4Address(address).is_loopback:
            seen.add(address)
            yield address


def _ipv6(root: Path) -> Iterator[str]:
    for line in _text(root / "proc/net/if_inet6").splitlines():
        address = IPv6Address(bytes.fromhex(line.split()[0]))
        if not address.is_loopback:
            yield str(address)
