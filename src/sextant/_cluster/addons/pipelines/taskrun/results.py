"""Task results, passed through a final container's log to avoid the 4 KB limit of termination messages."""

import base64
from shlex import quote

import msgspec

from sextant._cluster.addons.pipelines.model.params import declared_type, type_of
from sextant._cluster.addons.pipelines.model.runs import RunError, check_storable
from sextant._cluster.addons.pipelines.model.variables import Value, look_up, names_in, substitute_value
from sextant._cluster.addons.pipelines.taskrun.steps import RESULTS, STEPS, Attempt, step_directory
from sextant._shared.foundation.formats.jsonio import JSONObject

CONTAINER = "tekton-results"
SIDECAR = "tekton-results-on-failure"
"""Prints the results when the pod ends, since a failed step without a wrapper keeps ``CONTAINER`` from starting."""
MAX_LOG_BYTES = 1 << 20
_TOO_LARGE = "TaskRunResultLargerThanAllowedLimit"
_END = "@end"
_SHAPES = {"array": list[str], "object": dict[str, str]}


def collector(attempt: Attempt) -> str:
    """Return the shell script that prints a task's result files to the log, or "" if it has no results.

    The script fails the pod if a step has failed.
    """
    files = [f"{RESULTS}/{result['name']}" for result in attempt.results if "value" not in result]
    files += [_step_file(step, result) for step in attempt.steps for result in step.get("results", ())]
    if not files:
        return ""
    return (
        f'for file in {" ".join(map(quote, files))}; do\n  [ ! -f "$file" ] || {{ echo "@$file"; base64 <"$file"; }} '
        f"|| exit\ndone\n"
        f'echo {_END}\nfor file in {STEPS}/*/failed; do [ ! -e "$file" ] || exit 1; done\n'
    )


def when_stopped(script: str) -> str:
    """Return a script that waits on an open standard input, and runs ``script`` when it is asked to stop."""
    return f"report() {{\n{script}exit 0\n}}\ntrap report TERM\nread -r line\n"


def parse_log(log: bytes) -> dict[str, bytes] | None:
    """Parse the results container's log into file contents by path. Return None if the log is incomplete."""
    if len(log) > MAX_LOG_BYTES:
        raise RunError(f"the results have more than {MAX_LOG_BYTES} bytes in base64", _TOO_LARGE)
    body, end, _ = log.decode(errors="replace").partition(f"{_END}\n")
    try:
        parts = (part.partition("\n") for part in body.split("@")[1:])
        return {path: base64.b64decode(text) for path, _, text in parts} if end else None
    except ValueError:
        return None


def record_results(attempt: Attempt, files: dict[str, bytes]) -> None:
    """Write the step and task results into the TaskRun's status. ``files`` holds the result files' contents by path."""
    try:
        _record(attempt, files)
    finally:
        check_storable(attempt.run, _TOO_LARGE)


def _record(attempt: Attempt, files: dict[str, bytes]) -> None:
    status = attempt.run["status"]
    variables: dict[str, Value] = {}
    for step, state in zip(attempt.all_steps, status["steps"], strict=True):
        for declared in step.get("results", ()):
            if (data := files.get(_step_file(step, declared))) is not None:
                value = variables[f"steps.{step['name']}.results.{declared['name']}"] = _value(declared, data)
                state.setdefault("results", []).append(_entry(declared, value))
    status["results"] = []
    for declared in attempt.results:
        if (data := files.get(f"{RESULTS}/{declared['name']}")) is not None:
            status["results"].append(_entry(declared, _value(declared, data)))
        elif "value" in declared and all(look_up(name, variables) is not None for name in names_in(declared)):
            status["results"].append(_entry(declared, substitute_value(declared["value"], variables)))


def _step_file(step: JSONObject, declared: JSONObject) -> str:
    return f"{step_directory(step['name'])}/results/{declared['name']}"


def _entry(declared: JSONObject, value: Value) -> JSONObject:
    return {"name": declared["name"], "type": type_of(value), "value": value}


def _value(declared: JSONObject, data: bytes) -> Value:
    kind, text = declared_type(declared), data.decode(errors="replace")
    if kind == "string":
        return text
    try:
        value: Value = msgspec.json.decode(text, type=_SHAPES[kind])
    except msgspec.DecodeError as problem:
        raise RunError(f"result {declared['name']!r} is declared as {kind}: {problem}") from problem
    if missing := [key for key in declared.get("properties", ()) if key not in value]:
        raise RunError(f"result {declared['name']!r} lacks the keys {missing}")
    return value
