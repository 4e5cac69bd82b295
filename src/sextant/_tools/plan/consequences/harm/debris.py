"""What a faulty template leaves in an object: Go's error texts, unrendered actions, holes and broken files."""

import re
import tomllib
from collections.abc import Iterator

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.managedfields import LAST_APPLIED
from sextant._tools.diagnosis.pods import Container
from sextant._tools.diagnosis.rules.line_ends import script_defect
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.consequences.harm.settings import arguments_of, flags_of, settings_of

_MARKS = {
    description: re.compile(pattern, re.MULTILINE)
    for description, pattern in {
        "Go's formatting error %!": r"%![a-zA-Z]?\(",
        "the text <no value>": r"<no value>",
        "the text <nil>": r"(?<![(=])<nil>|=<nil>(?!\))",
        "a map printed as map[...]": r"\bmap\[(?:\]|[\w./-]++:)",
        "a whole number in exponent form": r"(?:^|[=:] ?)\"?\d(?:\.\d++)?e\+(?:0[6-9]|1\d)\b",
        "a template action that was not rendered": r"\{\{-? *+(?:\$?\.(?:Values|Release|Chart)\.|include \")",
        "an address without a host": r"\b(?:https?|redis|postgres(?:ql)?|mysql|amqp|mongodb)://(?:[.-]\w|/\w|\"?$)|@:\d",
        "an address with an empty part": r"\w\.\.svc\b|://[\w.-]++:(?:/(?!/)|\"?$)|\.svc\.(?::\d|$)",
        "an address with two schemes or ports": r"\bhttps?://https?://|://[a-z][\w.-]*+:\d++:\d++(?![\w@])",
        "a continued line that breaks off before a flag": r" \\(?:[ \t]++\n|\n[ \t]*+\n)\s*+--?[A-Za-z]",
    }.items()
}
_SKIPPED_FIELDS = ("managedFields", "status", "binaryData", "caBundle", "image", LAST_APPLIED)
_SKIPPED_KINDS = ("Secret", "CustomResourceDefinition", "HelmRelease", "Application", "ApplicationSet")
_COMMENT = re.compile(r"^[ \t]*+#.*", re.MULTILINE)
_JOINED_FLAGS = re.compile(r"--[\w.-]++(?:=[^\s\"'-][^\s\"']*+)?(?: -)? --[a-z]")


def check(comparison: Comparison) -> Iterator[Harm]:
    for ref in comparison.written:
        new = comparison.after.find(ref) if ref.kind not in _SKIPPED_KINDS else None
        if new and (found := set(_faults(new))):
            found -= set(_faults(comparison.before.find(ref) or {}))
            for fault, places in group(sorted(found)).items():
                yield harm("setting", ref, f"{listing(places, 3)} has {fault}")
    yield from (harm("setting", *fault) for fault in comparison.new_faults(_malformed_arguments))
    for ref, old, container in comparison.kept_containers():
        before = settings_of(comparison.before, old)
        for setting, value in settings_of(comparison.after, container).items():
            if before.get(setting) and (distortion := _distortion(before[setting], value)):
                yield harm("setting", ref, f"{container.title}: the value of {setting} {distortion}")


def _faults(obj: JSONObject) -> Iterator[tuple[str, str]]:
    for place, text in _texts(obj, ""):
        content = _COMMENT.sub("", text)
        yield from ((description, place) for description, mark in _MARKS.items() if mark.search(content))
    if obj.get("kind") != "ConfigMap":
        return
    for key, text in (obj.get("data") or {}).items():
        if fault := script_defect(key, text) or _syntax_error(key, text):
            yield fault, f"data.{key}"


def _texts(value: object, path: str) -> Iterator[tuple[str, str]]:
    """Yield the strings with their paths. A list's item goes by its name or flag, since positions shift."""
    if isinstance(value, str):
        yield path.removeprefix(".spec.template.spec").removeprefix("."), value
    elif isinstance(value, dict):
        for key in value.keys() - _SKIPPED_FIELDS:
            yield from _texts(value[key], f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            flag = re.match(r"--[\w.-]++(?==)", item) if isinstance(item, str) else None
            name = item.get("name") if isinstance(item, dict) else flag and flag[0]
            yield from _texts(item, f"{path}[{name}]" if name else path)


def _syntax_error(key: str, text: str) -> str:
    """Describe the syntax error of a configuration file in a ConfigMap, or return "".

    A file with unquoted placeholders is a template for its program, and need not parse.
    """
    if not text.strip() or re.search(r"(?m)(?:^|[:-])[ \t]*+(?:\{[{%]|<%)", text):
        return ""
    duplicates: list[str] = []
    try:
        if key.endswith(".json") and not re.search(r"(?m)^[ \t]*+/[/*]|: ?\$", text):
            orjson.loads(text.removeprefix("\ufeff"))
        elif key.endswith((".yaml", ".yml")):
            for document in re.split(r"(?m)^---(?!\S)", text):
                yamlio.load(document, duplicates)
        elif key.endswith(".toml") and not re.search(r"[=\[,] *+(?:\$|\{\{)", text):
            tomllib.loads(text)
    except tomllib.TOMLDecodeError, RecursionError:
        return "invalid TOML"
    except orjson.JSONDecodeError:
        return "invalid JSON"
    except yamlio.YAMLError:
        return "invalid YAML"
    return "a duplicate YAML key" if duplicates else ""


def _malformed_arguments(_state: State, container: Container) -> Iterator[str]:
    for word in arguments_of(container):
        name = re.split(r"[=\s]", word)[0]
        if _JOINED_FLAGS.match(word):
            yield f"the flag {name} and the next one are a single argument"
        elif re.fullmatch(r"--[\w.-]++ \S++", word):
            yield f"the flag {name} and its value are a single argument, with a space"
    flags = [flag for flag in flags_of(container) if flag[0].startswith("--")]
    if not any(" " in word for word in arguments_of(container)):
        for name, values in group(flags).items():
            if len(set(values)) < len(values) or {"true", "false"} <= set(values):
                yield f"the flag {name} is given twice"
    for name, variables in group((one["name"], str(one)) for one in container.spec.get("env") or ()).items():
        if len(set(variables)) > 1:
            yield f"the variable {name} is set twice, and the last value wins"


def _distortion(old: str, new: str) -> str:
    """Say how a value was damaged, if the new one is recognizably the old one."""
    if old == new or not new:
        return ""
    if new.strip() == old and "\n" not in old:
        return "gains white space at an end"
    if new.strip("\"'\\") == old:
        return "gains literal quotes"
    if new == f"[{' '.join(re.split(r'[,;] ?', old))}]":
        return "is now a list printed in brackets"
    if re.fullmatch(r"[a-z][\w.-]*+:\d++", old) and old != "localhost" + new and re.fullmatch(r":\d*|[\w.-]++:", new):
        return "loses its host or its port"
    if new in ("null", "nil", "[]", "undefined"):
        return f"becomes the text {new}"
    return ""
