"""Finds the local ports at which the configuration files in a data directory make the systems listen, or connect."""

import logging
import re
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.encodings import searchable_text

logger = logging.getLogger("sextant.cluster")

_LISTEN_KEY = re.compile(r"endpoint|(\w+_)?(address|port)")
_PORT = re.compile(r"(?:[^/]*:)?([0-9]{1,5})")
_LISTENING_EXPORTERS = ("explorer", "prometheus")
_SCHEME_PORTS = {"http": 80, "https": 443}
_COMMENT = re.compile(r"(?:^|\s)#.*", re.MULTILINE)
_LOOPBACK = re.compile(
    r"(?:(?P<scheme>https?)://(?:[^/@\s]*@)?|(?<![\w.-]))"
    r"(?:(?P<address>127(?:\.[0-9]{1,3}){3})|(?:[a-z0-9-]+\.)*localhost\.?)(?![\w.-])(?::(?P<port>[0-9]{1,5}))?",
    re.IGNORECASE,
)


def configured_ports(file: Path) -> set[int]:
    """Return the listening ports that a system's YAML configuration names; none if it is missing or unreadable."""
    try:
        config = yamlio.load(file.read_bytes(), duplicates=[])
    except FileNotFoundError:
        return set()
    except (OSError, yamlio.YAMLError) as error:  # the system itself will refuse to start
        logger.warning("the ports in %s are not reserved: %s", file, error)
        return set()
    if isinstance(config, dict) and isinstance(exporters := config.get("exporters"), dict):
        # The endpoints of the collector's other exporters are other programs' ports, which a Service may provide.
        config["exporters"] = [exporters[name] for name in exporters if name.partition("/")[0] in _LISTENING_EXPORTERS]
    return {port for port in _ports(config) if 0 < port < 65536}


def trusted_endpoints(file: Path) -> set[tuple[str, int]]:
    """Return the loopback addresses and ports that a YAML or TOML file names outside its comments."""
    try:
        return loopback_endpoints(_COMMENT.sub("", searchable_text(file.read_bytes())))
    except FileNotFoundError:
        return set()
    except OSError as error:
        logger.warning("the addresses in %s are not reserved: %s", file, error)
        return set()


def loopback_endpoints(text: str) -> set[tuple[str, int]]:
    """Return the IPv4 loopback addresses and ports in a text, written as ``HOST:PORT`` or in a URL."""
    endpoints = {
        (match["address"] or "127.0.0.1", int(match["port"] or _SCHEME_PORTS.get((match["scheme"] or "").lower(), 0)))
        for match in _LOOPBACK.finditer(text)
    }
    return {(address, port) for address, port in endpoints if 0 < port < 65536}


def _ports(value: object) -> Iterator[int]:
    if isinstance(value, list):
        for item in value:
            yield from _ports(item)
    elif isinstance(value, dict):
        for key, item in value.items():
            if _LISTEN_KEY.fullmatch(key) and isinstance(item, str | int) and (match := _PORT.fullmatch(str(item))):
                yield int(match[1])
            else:
                yield from _ports(item)
