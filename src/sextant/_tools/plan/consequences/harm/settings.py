"""A container's settings in one form: its variables, its flags, and the entries of its mounted configuration files."""

import re
from collections.abc import Iterator
from itertools import zip_longest
from typing import NamedTuple

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.secrets import mask_options
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import environment
from sextant._tools.diagnosis.pods import Container
from sextant._tools.diagnosis.rules.line_ends import mounted_keys
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.plan.flattening import flattened

OWN_COMMAND = "its command"
PROBES = ("startupProbe", "readinessProbe", "livenessProbe")
MAX_TEXT = 1 << 16
UNKNOWN = "(set)"
"""Stands for a value from a Secret or a field, and for that of a flag without one."""
_FLAG = re.compile(r"(--[A-Za-z][\w.\[\]/-]*+|-[A-Za-z][\w.-]*+)(?:[= ](.*))?", re.DOTALL)
_SCRIPT_FLAG = re.compile(r"(?<!\S)(--?[A-Za-z][\w.-]*+)=(\S*)")
_ENTRY = re.compile(r"^[ \t]*+([A-Za-z_][\w.-]{0,80}+)(?:[ \t]*+[=:](?!=)|[ \t]++)(.*)", re.MULTILINE)
_LINE_FORMATS = (".conf", ".cfg", ".cnf", ".ini", ".toml", ".properties", ".env", ".hcl")


class Setting(NamedTuple):
    """The name of one of a container's settings.

    ``kind`` is "variable", "flag", or a phrase such as "config.yaml entry".
    """

    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


def settings_of(state: State, container: Container) -> dict[Setting, str]:
    """Return the values by setting. Those of a repeated one are joined by line breaks."""
    found = {Setting("variable", name): [value] for name, value in variables_of(state, container).items()}
    for name, value in flags_of(container):
        found.setdefault(Setting("flag", name), []).append(value)
    parsed = state.derived(_parsed_files)
    for ref, key, _, text in mounted_keys(state, container):
        if (ref, key) not in parsed:
            parsed[ref, key] = entries_of(key, text)
        for name, value in parsed[ref, key]:
            found.setdefault(Setting(f"{key} entry", name), []).append(value)
    return {setting: "\n".join(filter(None, values)) for setting, values in found.items()}


def variables_of(state: State, container: Container) -> dict[str, str]:
    """Return all variables, also the empty ones and those whose values are not shown."""

    def data(kind: str, source: dict[str, str] | None) -> dict[str, str]:
        found = state.get(kind, meta.namespace(container.pod), (source or {}).get("name", "")) or {}
        return {key: value and UNKNOWN for key, value in (found.get("data") or {}).items()}

    values: dict[str, str] = {}
    for source in container.spec.get("envFrom") or ():
        entries = data("Secret", source.get("secretRef")) | data("ConfigMap", source.get("configMapRef"))
        values |= {source.get("prefix", "") + key: value for key, value in entries.items()}
    for variable in container.spec.get("env") or ():
        origin = variable.get("valueFrom") or {}
        values[variable["name"]] = UNKNOWN if origin or variable.get("value") else ""
        for kind, field in (("Secret", "secretKeyRef"), ("ConfigMap", "configMapKeyRef")):
            if source := origin.get(field):
                may_lack = source.get("optional") and state.has_read(kind, meta.namespace(container.pod))
                values[variable["name"]] = data(kind, source).get(source["key"], "" if may_lack else UNKNOWN)
    shown = environment(state, container)
    return {name: value and shown.get(name, value) for name, value in values.items()}


def has_unseen_variables(state: State, container: Container) -> bool:
    namespace = meta.namespace(container.pod)
    return any(
        not state.has_read(kind, namespace) or not state.get(kind, namespace, source[field].get("name", ""))
        for source in container.spec.get("envFrom") or ()
        for kind, field in (("Secret", "secretRef"), ("ConfigMap", "configMapRef"))
        if field in source
    )


def arguments_of(container: Container) -> list[str]:
    return [word or "" for field in ("command", "args") for word in container.spec.get(field) or ()]


def flags_of(container: Container) -> Iterator[tuple[str, str]]:
    arguments = arguments_of(container)
    for word, masked, following in zip_longest(arguments, mask_options(arguments), arguments[1:], fillvalue="-"):
        if word != masked and not word.startswith("--"):  # as in -pPASSWORD
            continue
        if not (flag := _FLAG.fullmatch(word)):
            yield from _SCRIPT_FLAG.findall(word[:MAX_TEXT])
        elif flag[2] is not None:
            yield flag[1], flag[2]
        elif not re.fullmatch(r"-[euxl]*c[eux]*", word) or " " not in following:  # not a shell's
            yield flag[1], UNKNOWN if following.startswith("-") else following


def scripts_of(state: State, container: Container) -> dict[str, str]:
    """Return by their places the texts that may use variables and paths."""
    actions = {probe: container.spec.get(probe) for probe in PROBES} | (container.spec.get("lifecycle") or {})
    commands = {name: one["exec"] for name, one in actions.items() if isinstance(one, dict) and "exec" in one}
    return {
        OWN_COMMAND: " ".join(arguments_of(container)),
        **{f"its {name}": " ".join(one.get("command") or ()) for name, one in commands.items()},
        **{f"variable {one['name']}": one.get("value") or "" for one in container.spec.get("env") or ()},
        **{f"the file {key}": text[:MAX_TEXT] for _, key, _, text in mounted_keys(state, container)},
    }


def entries_of(key: str, text: str) -> list[tuple[str, str]]:
    """Return the entries of a file in a known format. Nested keys are joined by dots, and positions are left out."""
    if len(text) > MAX_TEXT:
        return []
    if key.endswith(_LINE_FORMATS):
        return [(name, value.strip(" \t\r\"';")) for name, value in _ENTRY.findall(text)]
    try:
        document = yamlio.load(text, duplicates=[]) if key.endswith((".yaml", ".yml", ".json")) else None
    except yamlio.YAMLError:  # ``debris`` reports it
        return []
    is_dashboard = isinstance(document, dict) and document.keys() & {"panels", "rows"}
    return [] if is_dashboard else [entry for entry in flattened(document) if entry[0]]


def _parsed_files(_state: State) -> dict[object, list[tuple[str, str]]]:
    return {}
