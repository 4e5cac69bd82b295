"""Parsers for the scalars and short syntaxes of the Compose Specification. Each raises ``ValueError`` for bad input."""

import ipaddress
import math
import posixpath
import re
from collections.abc import Callable
from typing import Any

from sextant._shared.foundation.formats.go.durations import format_nanoseconds, parse_nanoseconds
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.jsonio import JSONObject

_BOOLEANS = dict.fromkeys(("true", "y", "yes", "on"), True) | dict.fromkeys(("false", "n", "no", "off"), False)
_BYTE_SIZE = re.compile(r"([0-9]+\.?[0-9]*|\.[0-9]+) ?(?:([kmgtp])(?:i?b)?|b)?", re.IGNORECASE)
_DAYS = re.compile(r"(?<![0-9.])([0-9]+(?:\.[0-9]*)?)([dw])")
_PORT_RANGE = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?")
_MAX_PORT = 65535
_VOLUME_SECTION = re.compile(r"((?:[^\W\d_]:)?[^:]*):")  # a single letter before a colon is a Windows drive
_HOST_PATH = re.compile(r"[./~]|\\\\|[^\W\d_]:")
_PROPAGATIONS = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
_ESCAPES = {"n": "\n", "t": "\t"}
_COMMAND_TOKEN = re.compile(
    r"""(?P<space>[ \t\r\n]+)|(?P<escaped>\\.)|'(?P<single>[^']*)'|"(?P<double>(?:\\.|[^"\\])*)"|"""
    r"""(?P<operator>[;&|<>])|(?P<plain>`[^`]*`|\$\([^()]*\)|[^\\'"`()])""",
    re.DOTALL,
)


def string(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError("must be a string" + ("" if isinstance(value, dict | list | None) else ": put it in quotes"))  # noqa: TRY004 - the file is wrong, not the caller
    return value


def text(value: Any) -> str:
    """Return any scalar as Go prints it, so that the YAML number ``1.10`` becomes ``1.1``."""
    if isinstance(value, bool | int):
        return str(value).lower()
    return format_general(value) if isinstance(value, float) else string(value)


def boolean(value: Any) -> bool:
    if (word := str(value).lower()) not in _BOOLEANS:
        raise ValueError("must be true or false")
    return _BOOLEANS[word]


def integer(value: Any) -> int:
    if type(value) not in (int, float) and not re.fullmatch(r"[-+]?[0-9]{1,19}", str(value)):
        raise ValueError("must be a whole number")
    return int(value)


def count(value: Any) -> int:
    if (result := integer(value)) < 0:
        raise ValueError("must not be negative")
    return result


def number(value: Any) -> float:
    if not re.fullmatch(r"[-+]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]+)?", str(value)):
        raise ValueError("must be a number")
    if not math.isfinite(result := float(value)):
        raise ValueError("is too large")
    return int(result) if result.is_integer() else result


def matching(pattern: str) -> Callable[[Any], str]:
    """Return a parser for the strings that match a regular expression, which is usually a list of alternatives."""

    def parse(value: Any) -> str:
        if not re.fullmatch(pattern, word := string(value)):
            expected = pattern.replace("\\", "").replace("|", ", ")
            raise ValueError(f"is {word!r}, but must be one of: {expected}")
        return word

    return parse


def byte_size(value: Any) -> str:
    """Return a size such as ``1.5g`` as a decimal number of bytes. All units are powers of 1024."""
    if re.fullmatch(r"-?[0-9]{1,19}", size := text(value)):
        return str(int(size))
    if not (match := _BYTE_SIZE.fullmatch(size[:100])):
        raise ValueError(f"{size!r} is not a size such as 512m or 2g")
    return str(int(float(match[1]) * 1024 ** " kmgtp".index((match[2] or " ").lower())))


def duration(value: Any) -> str:
    """Return a duration as Go prints it: ``90s`` becomes ``1m30s``. Days and weeks are accepted too."""
    in_hours = _DAYS.sub(lambda match: f"{float(match[1]) * (24 if match[2] == 'd' else 168):f}h", text(value))
    try:
        return format_nanoseconds(parse_nanoseconds(in_hours))
    except ValueError:
        raise ValueError(f"{value!r} is not a duration such as 30s or 1m30s") from None


def file_mode(value: Any) -> str:
    if type(value) is not int and not re.fullmatch(r"[0-7]{1,20}", str(value)):
        raise ValueError("must be an octal number such as 0440")
    return f"0{int(value, 8) if isinstance(value, str) else value:o}"


def ip_address(value: Any) -> str:
    ipaddress.ip_address(address := string(value))
    return address


def container_path(value: Any) -> str:
    return re.sub(r"^//", "/", posixpath.normpath(path)) if (path := string(value)) else ""


def as_list(value: Any) -> Any:
    return value if isinstance(value, list | dict) else [value]


def keyed(key: str) -> Callable[[Any], Any]:
    """Return a parser for the short syntax in which a string stands for the mapping ``{key: string}``."""
    return lambda value: {key: value} if isinstance(value, str) else value


def assignment(entry: Any) -> tuple[str, str | None]:
    """Split ``NAME=VALUE``. A bare name has the value None."""
    if isinstance(entry, dict):
        raise ValueError("must be a string such as NAME=VALUE; put it in quotes if it contains ': '")  # noqa: TRY004 - as above
    name, equals, value = string(entry).partition("=")
    return name, value if equals else None


def variable_assignment(entry: Any) -> tuple[str, str | None]:
    name, value = assignment(entry)
    if name[-1:].isspace():
        raise ValueError(f"the name {name!r} ends with a space")
    return name, value


def assignments(value: Any) -> Any:
    """Turn a mapping into a list of ``NAME=VALUE``, with one entry for each element of a value that is a list."""
    if not isinstance(value, dict):
        return value
    lists = {name: entry if isinstance(entry, list) else [entry] for name, entry in value.items()}
    return [name if entry is None else f"{name}={text(entry)}" for name in lists for entry in lists[name]]


def extra_hosts(entry: Any) -> list[str]:
    """Turn ``HOST:ADDRESS,...`` or ``HOST=ADDRESS,...`` into one ``HOST=ADDRESS`` for each address."""
    host, separator, addresses = string(entry).partition("=" if "=" in entry else ":")
    if not host or not separator or ":" in host:
        raise ValueError(f"{entry!r} is not HOST=ADDRESS")
    return [f"{host}={address.removeprefix('[').removesuffix(']')}" for address in addresses.split(",")]


def health_test(value: Any) -> list[str]:
    words = ["CMD-SHELL", value] if isinstance(value, str) else value
    if not isinstance(words, list) or words[:1] not in ([], ["CMD"], ["CMD-SHELL"], ["NONE"]):
        raise ValueError("must be a string, or a list that starts with CMD, CMD-SHELL or NONE")
    return [string(word) for word in words]


def split_command(line: str) -> tuple[list[str], str]:
    """Split a command into words. Return them, and the rest from the first unquoted shell operator on.

    Unlike in a shell, a backslash escapes any character in double quotes too, and nothing is substituted.
    """
    words: list[list[str]] = [[]]
    position = 0
    while position < len(line):
        if not (token := _COMMAND_TOKEN.match(line, position)):
            raise ValueError("cannot be split into words: it has an unclosed quote or an unquoted parenthesis")
        if token["operator"]:
            if token[0] == ">" and "".join(words[-1])[:1].isdigit():  # the 2 of 2>&1
                words.pop()
            break
        position = token.end()
        if token["space"]:
            words.append([])
        elif (escaped := token["escaped"] or token["double"]) is not None:
            words[-1].append(re.sub(r"(?s)\\(.)", lambda match: _ESCAPES.get(match[1], match[1]), escaped))
        else:
            words[-1].append(token["plain"] or token["single"])
    return ["".join(pieces) for pieces in words if pieces], line[position:]


def ports(entry: Any) -> list[Any]:
    """Turn ``[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`` into one mapping for each container port."""
    if isinstance(entry, dict):
        return [entry]
    address, published, target = ["", "", *text(entry).rsplit(":", 2)][-3:]
    target, _, protocol = target.partition("/")
    protocol = protocol.lower() or "tcp"
    if protocol not in ("tcp", "udp", "sctp"):
        raise ValueError(f"{entry!r} has a protocol other than tcp, udp and sctp")
    targets = _port_range(target)
    host_ports = [str(port) for port in _port_range(published)] if published else [""] * len(targets)
    if len(targets) == 1 < len(host_ports):
        host_ports = [f"{host_ports[0]}-{host_ports[-1]}"]
    if len(targets) != len(host_ports):
        raise ValueError(f"{entry!r} has port ranges of different lengths")
    common = {"protocol": protocol} | ({"host_ip": address.removeprefix("[").removesuffix("]")} if address else {})
    pairs = sorted(zip(targets, host_ports, strict=True), key=lambda pair: str(pair[0]))
    return [{"target": port, "published": host_port, **common} for port, host_port in pairs]


def _port_range(ports: str) -> range:
    match = _PORT_RANGE.fullmatch(ports)
    if not match or not int(match[1]) <= int(match[2] or match[1]) <= _MAX_PORT:
        raise ValueError(f"{ports!r} is not a port or a range of ports")
    return range(int(match[1]), int(match[2] or match[1]) + 1)


def volume_mount(entry: Any) -> Any:
    """Turn ``[SOURCE:]TARGET[:OPTION,...]`` into a mapping. A source that looks like a path is a bind mount."""
    if not isinstance(entry, str):
        return entry
    if 0 < len(entry) <= 2:
        return {"type": "volume", "target": entry}
    sections = _VOLUME_SECTION.findall(f"{entry}:")
    if not all(sections) or len(sections) > 3:
        raise ValueError(f"{entry!r} is not [SOURCE:]TARGET[:OPTIONS]")
    source, target, options = ["", *sections, ""] if len(sections) == 1 else [*sections, ""][:3]
    kind = "bind" if _HOST_PATH.match(source) else "volume"
    mount: JSONObject = {"type": kind, "source": source, "target": target, kind: {}}
    for option in options.split(","):
        if option in ("ro", "rw"):
            mount["read_only"] = option == "ro"
        elif option == "nocopy":
            mount["volume"] = {"nocopy": True}
        elif option in ("z", "Z", *_PROPAGATIONS):
            mount.setdefault("bind", {})["propagation" if option in _PROPAGATIONS else "selinux"] = option
    return mount


def device(entry: Any) -> Any:
    if not isinstance(entry, str):
        return entry
    if entry.count(":") > 2:
        raise ValueError(f"{entry!r} is not SOURCE[:TARGET[:PERMISSIONS]]")
    source, target, permissions = [*entry.split(":"), "", ""][:3]
    return {"source": source, "target": target or source, "permissions": permissions or "rwm"}


def ulimit(value: Any) -> int | JSONObject:
    if not isinstance(value, dict):
        return integer(value) or {}
    if {key for key in value if not key.startswith("x-")} != {"soft", "hard"}:
        raise ValueError("must be a number, or a mapping with 'soft' and 'hard'")
    return {key: limit for key in ("soft", "hard") if (limit := integer(value[key]))}


def external_resource(value: Any) -> Any:
    """Turn the legacy ``external: {name: NAME}`` into ``external: true`` and ``name: NAME``."""
    if not isinstance(value, dict) or not isinstance(external := value.get("external"), dict):
        return value
    if "name" in external and value.get("name", external["name"]) != external["name"]:
        raise ValueError("'name' and 'external.name' differ; use only 'name'")
    return {**external, **value, "external": True}
