"""Applies the Dockerfile instructions that ``commit`` and ``import`` take as ``changes``."""

import posixpath
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.images.building.dockerfile import Dockerfile, Instruction, command_of, paths_of
from sextant._shared.images.building.variables import expand
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.ports import parse_range
from sextant._systems.containers.docker.model.signals import parse_signal
from sextant._systems.containers.docker.times import SECOND

_WORD = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|\S)+""")
_PART = re.compile(r"""'(?P<single>[^']*)'|"(?P<double>(?:\\.|[^"\\])*)"|\\(?P<escaped>.)|[^'"\\]+|.""")
_DURATIONS = {
    "--interval": "Interval",
    "--timeout": "Timeout",
    "--start-period": "StartPeriod",
    "--start-interval": "StartInterval",
}


def apply_changes(config: JSONMapping, changes: Sequence[str]) -> JSONObject:
    """Return Docker's ``Config`` after the instructions in ``changes``."""
    stage, *further = Dockerfile(Path("changes"), text="\n".join(["FROM scratch", *changes])).stages
    if further:
        raise InvalidParameterError("FROM is not a valid change command")
    result = dict(config)
    if any(step.keyword == "ENTRYPOINT" for step in stage.instructions):
        result["Cmd"] = None
    for step in stage.instructions:
        try:
            result |= _effect(step, result)
        except ValueError as error:
            raise InvalidParameterError(f"invalid change {str(step)!r}: {error}") from None
    return result


def _effect(step: Instruction, config: JSONMapping) -> JSONObject:
    variables = dict(entry.partition("=")[::2] for entry in config.get("Env") or ())
    if not step.arguments:
        raise ValueError("it requires at least one argument")
    if step.flags and step.keyword != "HEALTHCHECK":
        raise ValueError(f"unknown flag: {step.flags[0]}")
    effect: JSONObject
    match step.keyword:
        case "CMD" | "ENTRYPOINT":
            is_empty = step.arguments.replace(" ", "") == "[]"
            shell = config.get("Shell") or ("/bin/sh", "-c")
            effect = {step.keyword.title(): [] if is_empty else command_of(step, shell)}
        case "ENV":
            effect = {"Env": _with_variables(config.get("Env") or (), _assignments(step.arguments, variables))}
        case "LABEL":
            effect = {"Labels": (config.get("Labels") or {}) | _assignments(step.arguments, variables)}
        case "EXPOSE":
            effect = {"ExposedPorts": (config.get("ExposedPorts") or {}) | _ports(_value(step.arguments, variables))}
        case "VOLUME":
            paths = [*(config.get("Volumes") or ()), *(expand(path, variables) for path in paths_of(step))]
            effect = {"Volumes": {path: {} for path in paths}}
        case "ONBUILD":
            effect = {"OnBuild": [*(config.get("OnBuild") or ()), step.arguments]}
        case "HEALTHCHECK":
            effect = {"Healthcheck": _health_check(step)}
        case _:
            effect = _single_value(step.keyword, _value(step.arguments, variables), config)
    return effect


def _with_variables(entries: Sequence[str], assignments: Mapping[str, str]) -> list[str]:
    """Set variables in ``Env``. Other entries stay as they are, since one without "=" unsets its variable."""
    by_name = {entry.partition("=")[0]: entry for entry in entries}
    by_name |= {name: f"{name}={value}" for name, value in assignments.items()}
    return list(by_name.values())


def _single_value(keyword: str, value: str, config: JSONMapping) -> JSONObject:
    match keyword:
        case "USER":
            return {"User": value}
        case "WORKDIR":
            return {"WorkingDir": posixpath.normpath(posixpath.join(config.get("WorkingDir") or "/", value))}
        case "STOPSIGNAL":
            parse_signal(value)
            return {"StopSignal": value}
    raise InvalidParameterError(f"{keyword} is not a valid change command")


def _value(text: str, variables: Mapping[str, str]) -> str:
    """Remove quotes and escapes, and expand the variables that those do not protect."""

    def plain(part: re.Match[str]) -> str:
        if part[0] in ("'", '"'):
            raise ValueError("a quote is not closed")
        if part.lastgroup == "double":
            pieces = re.split(r'\\(["$\\])', part["double"])
            pieces[::2] = [expand(piece, variables) for piece in pieces[::2]]
            return "".join(pieces)
        return part[part.lastgroup] if part.lastgroup else expand(part[0], variables)

    return _PART.sub(plain, text)


def _assignments(text: str, variables: Mapping[str, str]) -> dict[str, str]:
    words = _WORD.findall(text)
    if "=" not in words[0] and len(words) > 1:  # the legacy form: NAME VALUE
        words = [f"{words[0]}={text.removeprefix(words[0]).strip()}"]
    pairs = [word.partition("=") for word in words]
    if not all(name and equals for name, equals, _ in pairs):
        raise ValueError("it must be of the form name=value")
    return {_value(name, variables): _value(value, variables) for name, _, value in pairs}


def _ports(text: str) -> JSONObject:
    words = text.lower().split()
    return {f"{port}/{word.partition('/')[2] or 'tcp'}": {} for word in words for port in parse_range(word)}


def _health_check(step: Instruction) -> JSONObject:
    if step.arguments.upper() == "NONE":
        return {"Test": ["NONE"]}
    kind, *rest = step.arguments.split(None, 1)
    if kind.upper() != "CMD" or not rest:
        raise ValueError("expected NONE, or CMD and a command")
    command = command_of(Instruction(step.line, "CMD", (), rest[0]), ["CMD-SHELL"])
    check: JSONObject = {"Test": command if command[0] == "CMD-SHELL" else ["CMD", *command]}
    for flag in step.flags:
        name, _, value = flag.partition("=")
        if name == "--retries":
            check["Retries"] = int(value)
        elif name in _DURATIONS:
            check[_DURATIONS[name]] = round(parse_seconds(value) * SECOND)
        else:
            raise ValueError(f"unknown flag: {name}")
    return check
