"""Messages of syslog by RFC 3164 and RFC 5424, and how they are framed in streams."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import tzinfo
from typing import Any, Final

from mypy_extensions import mypyc_attr

from sextant._systems.collector.receivers.stanza.times import ReadTime, by_layout

_FACILITIES: Final = (
    *("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"),
    *("ntp", "security", "console", "cron2", *(f"local{number}" for number in range(8))),
)
_SEVERITIES: Final = (
    *((21, "emerg"), (19, "alert"), (18, "crit"), (17, "err"), (13, "warning")),
    *((10, "notice"), (9, "info"), (5, "debug")),
)
"""OpenTelemetry's number and the text for each of syslog's severities."""
_PRIORITY: Final = re.compile(r"<(\d{1,3})>")
_OCTETS: Final = re.compile(r"(\d{1,10}) (?=<)")
_MOST_PRIORITY: Final = 191
_OLD_TIME: Final = re.compile(r"[A-Z][a-z]{2} [ \d]\d \d{2}:\d{2}:\d{2}")
_FRACTION: Final = re.compile(r"\.\d{1,9}")
_TAG: Final = re.compile(r"([^\s:\[\]]{1,48})(?:\[([^\]]*)\])?:? ?")
_NEW_HEAD: Final = re.compile(r"([1-9]\d{0,2}) (\S+) (\S{1,255}) (\S{1,48}) (\S{1,128}) (\S{1,32}) ?")
_ELEMENT: Final = re.compile(r'\[([^\s=\]"]{1,32})((?: [^\s=\]"]{1,32}="(?:[^"\\\]]++|\\.)*+")*)\]')
_PARAMETER: Final = re.compile(r' ([^\s=\]"]+)="((?:[^"\\\]]++|\\.)*+)"')
_ESCAPED: Final = re.compile(r"\\(.)")
_NAMES: Final = ("hostname", "appname", "proc_id", "msg_id")


@mypyc_attr(native_class=False)
class SyslogError(ValueError):
    """A syslog message is malformed."""


@mypyc_attr(native_class=False)
@dataclass(frozen=True)
class Syslog:
    """A dialect of syslog. ``zone`` is the time zone for RFC 3164 timestamps, which have none."""

    protocol: str
    zone: tzinfo
    has_octet_counts: bool = False
    may_lack_priority: bool = False
    takes_rfc3339: bool = False
    takes_fractions: bool = False

    def read(self, text: str, now: int) -> tuple[dict[str, Any], int]:
        """Parse one message as ``SyslogReader`` does, which is quicker for many."""
        return SyslogReader(self).read(text, now)


class SyslogReader:
    """Parses syslog messages of one ``dialect``. It remembers the minute of the latest timestamp."""

    def __init__(self, dialect: Syslog) -> None:
        self._dialect = dialect
        self._read_stamp = by_layout("%b %e %H:%M:%S", dialect.zone, {})
        self._read_rfc3339 = by_layout("%Y-%m-%dT%H:%M:%S%j", dialect.zone, {})

    def read(self, text: str, now: int) -> tuple[dict[str, Any], int]:
        """Parse a syslog message. Return its fields, and its timestamp in nanoseconds or 0 if it has none.

        Raises:
            SyslogError: the message is malformed.

        """
        if self._dialect.has_octet_counts:
            counted = _OCTETS.match(text)
            text = text[counted.end() :] if counted else text
        if self._dialect.protocol == "none":
            return {**_priority(text)[0], "message": text}, 0
        found, rest = _priority(text)
        if not found and not self._dialect.may_lack_priority:
            raise SyslogError("expecting a priority value within angle brackets [col 0]")
        if self._dialect.protocol == "rfc5424":
            parts, time = _new(rest, now, self._read_rfc3339)
        else:
            parts, time = self._old(rest, now)
        for key, value in parts.items():
            if value is not None:
                found[key] = value
        return found, time

    def _old(self, text: str, now: int) -> tuple[dict[str, Any], int]:
        line, newline, others = text.partition("\n")
        line = line.removesuffix("\r")
        time, rest = self._old_time(line, now)
        host, _, rest = rest.lstrip(" ").partition(" ")
        tag = _TAG.match(rest) if ":" in rest or "[" in rest else None
        parts: dict[str, Any] = {"hostname": host or None}
        if tag is not None and (tag[2] is not None or tag[0].rstrip(" ").endswith(":")):
            parts |= {"appname": tag[1], "proc_id": tag[2] or None}
            rest = rest[tag.end() :]
        parts["message"] = (rest + newline + others) or None
        return parts, time

    def _old_time(self, line: str, now: int) -> tuple[int, str]:
        found = _OLD_TIME.match(line)
        if found is not None:
            time = self._read_stamp(found[0], now)
            fraction = _FRACTION.match(line, found.end()) if self._dialect.takes_fractions else None
            if fraction is None:
                return time, line[found.end() :]
            return time + int(fraction[0][1:].ljust(9, "0")), line[fraction.end() :]
        first, _, rest = line.partition(" ")
        if self._dialect.takes_rfc3339:
            try:
                return self._read_rfc3339(first, now), rest
            except ValueError as error:
                raise SyslogError(str(error)) from error
        raise SyslogError(f"expecting a Stamp timestamp [col 4]: {line[:16]!r}")


def _priority(text: str) -> tuple[dict[str, Any], str]:
    found = _PRIORITY.match(text)
    if found is None or int(found[1]) > _MOST_PRIORITY:
        return {}, text
    number = int(found[1])
    facility = number // 8
    values = {"priority": number, "facility": facility, "severity": number % 8, "facility_text": _FACILITIES[facility]}
    return values, text[found.end() :]


def _new(text: str, now: int, read_time: ReadTime) -> tuple[dict[str, Any], int]:
    head = _NEW_HEAD.match(text)
    if head is None:
        raise SyslogError(
            f"expecting a version, a time, a host, an application, a process and a message id: {text[:80]!r}"
        )
    words = head.groups()
    time = words[1]
    parts: dict[str, Any] = {"version": int(words[0])}
    for index, key in enumerate(_NAMES):
        parts[key] = None if words[index + 2] == "-" else words[index + 2]
    position = head.end()
    data: dict[str, Any] = {}
    if text.startswith("-", position):
        position += 1
    else:
        while (element := _ELEMENT.match(text, position)) is not None:
            data[element[1]] = {name: _unescaped(value) for name, value in _PARAMETER.findall(element[2])}
            position = element.end()
        if not data:
            raise SyslogError(f"expecting a structured data section: {text[position : position + 40]!r}")
        parts["structured_data"] = data
    message = text[position:].removeprefix(" ").removeprefix("\ufeff")
    parts["message"] = message or None
    try:
        return parts, 0 if time == "-" else read_time(time, now)
    except ValueError as error:
        raise SyslogError(str(error)) from error


def _unescaped(value: str) -> str:
    return _ESCAPED.sub(r"\1", value) if "\\" in value else value


def severity_of(parts: Mapping[str, Any]) -> tuple[int, str]:
    """Return the OpenTelemetry severity number and text for a parsed syslog message, or (0, "") if it has none."""
    severity = parts.get("severity")
    return (0, "") if severity is None else _SEVERITIES[severity]
