"""The shell wrapper around a step, for features that a plain container lacks. Values are always quoted in it."""

import re
from importlib import resources
from shlex import quote

from sextant._cluster.addons.pipelines.model.runs import RunError
from sextant._cluster.addons.pipelines.model.variables import VARIABLE, name_of
from sextant._cluster.addons.pipelines.taskrun.steps import step_directory, step_results_in
from sextant._shared.foundation.formats.jsonio import JSONObject

SCRIPTS = "/tekton/scripts"
LIBRARY = resources.files(__package__).joinpath("step.sh").read_text()
REPORT = re.compile(r"tekton ([0-9]{1,3}) (Completed|Continued|Skipped|Error)")
"""Matches the termination message that the shell wrapper writes for a step."""

SIDECAR = f'. {SCRIPTS}/step.sh\ntekton_run "$@"\nwhile tekton_run sleep 3600; do :; done\n'
"""The sidecar wrapper, which keeps Kubernetes from restarting an exited sidecar, as Tekton does not restart them."""

_SHELL = re.compile(r"(?:#! *)?(?:/usr/bin/env +)?((?:/[\w/]*/)?(?:ba|da|a)?sh)(?:\s|$)")


def script_text(step: JSONObject) -> str:
    text: str = step["script"].removeprefix("\ufeff")
    if text.partition("\n")[0].endswith("\r"):
        text = text.replace("\r\n", "\n")
    return text.lstrip() if text.lstrip().startswith("#!") else f"#!/bin/sh\nset -e\n{text}"


def shell_of(step: JSONObject) -> str:
    """Return the shell that a step's shebang or command names, which its image must therefore have, or ""."""
    found = _SHELL.match(script_text(step) if step.get("script") else (step.get("command") or [""])[0])
    return found[1] if found else ""


def needs_wrapper(step: JSONObject) -> bool:
    uses = any(step.get(key) for key in ("results", "stdoutConfig", "stderrConfig"))
    return uses or step.get("onError") == "continue" or bool(step_results_in(step))


def wrapper(step: JSONObject, words: list[str], *, defers: bool, has_credentials: bool) -> str:
    """Return the wrapper shell script that runs a Tekton step's command line ``words``.

    The script also receives ``words`` as its arguments, after Kubernetes has expanded variables in them. With
    ``defers``, the script exits with 0 even if the step fails, so that the pod goes on to collect the results. With
    ``has_credentials``, it first installs the pod's credential files.
    """
    if step_results_in([step.get("script"), *(when.get("cel") for when in step["when"])]):
        raise RunError(
            f"step {step['name']!r}: results of steps can be used in env, command, args and when, but not in script "
            f"or cel"
        )
    script = _Script()
    script.add(
        f". {SCRIPTS}/step.sh",
        f"tekton_here={quote(step_directory(step['name']))} tekton_defers={'yes' if defers else ''}",
    )
    script.add("tekton_skip_after_failure")
    for when in step["when"]:
        script.call("tekton_is_among", [script.word(text) for text in (when.get("input", ""), *when["values"])])
        script.add(f"[ $? {'=' if when['operator'] == 'in' else '!='} 0 ] || tekton_end 0 Skipped")
    for variable in step.get("env", ()):
        if step_results_in(variable.get("value")):
            script.call("export", [script.word(f"{variable['name']}={variable['value']}")])
    if step.get("results"):
        script.add('mkdir -p "$tekton_here/results"')
    if has_credentials:
        script.add("tekton_take_credentials")
    copies = [quote(step.get(key, {}).get("path", "/dev/null")) for key in ("stdoutConfig", "stderrConfig")]
    runner = "exec" if copies == ["/dev/null"] * 2 else f"tekton_tee {' '.join(copies)} env"
    command = [
        script.word(text) if step_results_in(text) else quote(f'"${{{at}}}"') for at, text in enumerate(words, 1)
    ]
    script.call(f"tekton_run {runner}", command)
    failed = "Continued" if step.get("onError") == "continue" else "Error"
    script.add(f"(exit $?) || tekton_end $? {failed}", "tekton_end 0 Completed")
    return "\n".join(script.lines) + "\n"


class _Script:
    """Builds a wrapper script. Words are quoted twice, as POSIX sh needs ``eval`` to spread an array."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def add(self, *lines: str) -> None:
        self.lines += lines

    def call(self, command: str, words: list[str]) -> None:
        self.add(f"eval {quote(command)} {' '.join(words)}")

    def word(self, text: str) -> str:
        """Quote ``text`` as a shell argument in the wrapper script.

        If it refers to results of earlier steps, lines that read them are added to the script.
        """
        pieces, end = "", 0
        for use in (match for match in VARIABLE.finditer(text) if step_results_in(match[0])):
            _, step, _, result, *key = name_of(use).split(".")
            file, variable = quote(f"{step_directory(step)}/results/{result}"), f"tekton_{len(self.lines)}"
            part = f"[{use[2]}]" if use[2] else "".join(f".{part}" for part in key)
            if part == "[*]":
                if use[0] != text:
                    raise RunError(f"variable type invalid in {text!r}: {use[0]} is not a string")
                self.add(f"tekton_json {file} '[*]'", f"{variable}=$tekton_words")
                return f'"${variable}"'
            if part:
                self.add(f"tekton_json {file} {quote(part)}", f'eval "{variable}=$tekton_words"')
            else:
                self.add(f"tekton_text {variable} {file}")
            pieces += f'{quote(text[end : use.start()])}"${variable}"'
            end = use.end()
        return quote(pieces + quote(text[end:]))
