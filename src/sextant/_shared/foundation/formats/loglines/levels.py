"""The level that a log line states, as an OpenTelemetry severity number. It is never guessed from a message's words."""

import re
from contextlib import suppress
from typing import Any, Final

import orjson

WARN: Final = 13
ERROR: Final = 17
FATAL: Final = 21
_NAMES: Final = {
    1: "trace trce trc finest finer verbose",
    5: "debug dbug dbg fine",
    9: "info information inf note system",
    10: "notice",
    WARN: "warn warning wrn deprecated",
    ERROR: "error err eror fail severe",
    FATAL: "fatal ftl critical crit panic dpanic alert emerg emergency",
}
_WORDS: Final = {name: number for number, names in _NAMES.items() for name in names.split()}
_LETTERS: Final = {"d": 5, "i": 9, "w": WARN, "e": ERROR, "f": FATAL}
_SEVERITIES: Final = _WORDS | _LETTERS | {"log": 9, "exception": ERROR, "parse": FATAL}
_PINO: Final = {10: 1, 20: 5, 30: 9, 40: WARN, 50: ERROR, 60: FATAL}
_MONOLOG: Final = {100: 5, 200: 9, 250: 10, 300: WARN, 400: ERROR, 500: FATAL, 550: FATAL, 600: FATAL}
_KEYS: Final = ("level_name", "levelname", "level", "severity", "log.level", "lvl", "@l", "LogLevel", "Level", "s")
_HEAD: Final = 160
"""How far into a line of text its level may stand."""

_ANY_CASE: Final = f"(?i:{'|'.join(_WORDS)})"
_CAPITALS: Final = (
    "TRACE|DEBUG|DBG|INFO?|NOTICE|NOTE|SYSTEM|LOG(?=:)|WARN(?:ING)?|WRN|ERR(?:OR)?|SEVERE|CRIT(?:ICAL)?|FATAL|FTL"
    "|PANIC|ALERT|EMERG(?:ENCY)?"
)
# "E0102 15:04:05 …" of klog, "fatal error: …"
_AT_START: Final = re.compile(rf"([IWEF])\d{{4}} |({_ANY_CASE})(?: error)?[:\t]")
# It begins with the character before a word, which lets the search skip most of a line.
_WITHIN: Final = re.compile(
    rf"""(?x)[^A-Za-z0-9/=](?=[A-Za-z]{{3}})(?:
        (?<![\w/=.-])({_CAPITALS})(?![\w/=.-]|\ count)                # 12:00:01 ERROR …
      | (?i:loglevel|level|lvl|severity)="?(\w+)                      # level=warn
      | (?<=[\[\t])(?:\w+:)?({_ANY_CASE})(?:\ *[\]\t|]|\ (?=\w+=)|$)  # [core:error]
      | (?<=\|\ )({_ANY_CASE})(?:\ +\||$)                             # | warning |
      | (?<=[\dZ\]P]\ )(?:({_ANY_CASE}|Parse)(?:\ error)?             # PHP Fatal error:
                        |[\w-]+\.({_CAPITALS})):                      # [2026-01-02 15:04:05] app.INFO: …
    )"""
)


def severity_of_line(line: str) -> int:
    """Return the severity of a line of JSON, logfmt or text, or 0 if it states none."""
    if line.startswith("{"):
        with suppress(orjson.JSONDecodeError):
            return severity_of_fields(orjson.loads(line)) or 0
    match = _AT_START.match(line) or _WITHIN.search(f" {line[:_HEAD]}")
    if match:
        return _SEVERITIES.get(match[match.lastindex or 0].lower(), 0)
    return WARN if "Warning: " in line[:_HEAD] else 0  # as in Python's "DeprecationWarning: …"


def severity_of_fields(fields: dict[str, Any]) -> int | None:
    """Return the severity of a JSON line: None if it states no level, and 0 if it states an unknown one."""
    for key in _KEYS:
        level = fields.get(key)
        if level and isinstance(level, str):
            return _SEVERITIES.get(level.lower(), 0)
        if isinstance(level, int) and key != "s":  # MongoDB's "s" is a letter
            return _PINO.get(level) or _MONOLOG.get(level, 0)
    nested = fields.get("log")
    return severity_of_fields({"level": nested.get("level")}) if isinstance(nested, dict) else None
