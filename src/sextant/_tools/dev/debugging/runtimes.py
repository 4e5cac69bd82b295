"""Makes a container's Python or Node.js listen for a debugger, and describes how an editor attaches. No I/O."""

import enum
import posixpath
import re
from collections.abc import Container
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.manifests import workloads

HOME = "/.sextant-debug"
_VOLUME = "sextant-debug"
_SAMPLED_FILES = 200
_LEADER_ELECT = "--leader-elect"


class Runtime(enum.Enum):
    """A runtime that can be debugged, with the usual port of its debugger."""

    PYTHON = 5678
    NODE = 9229


_PROGRAMS = {
    Runtime.PYTHON: re.compile(r"\b(python[.0-9]*|uvicorn|gunicorn|hypercorn|daphne|flask|fastapi|celery)\b|\.py\b"),
    Runtime.NODE: re.compile(r"\b(node|nodemon|npm|npx|yarn|pnpm)\b|\.[cm]?js\b"),
}
_VERSION_VARIABLES = {Runtime.PYTHON: "PYTHON_VERSION", Runtime.NODE: "NODE_VERSION"}
_SUFFIXES = {Runtime.PYTHON: (".py",), Runtime.NODE: (".js", ".mjs", ".cjs", ".ts")}


def runtime_of(container: JSONObject, process: JSONObject) -> Runtime | None:
    """Tell a container's runtime by its command, else by the variables of its image's config ``process``."""
    command = container.get("command") or process.get("Entrypoint") or ()
    arguments = container.get("args") or (() if container.get("command") else process.get("Cmd") or ())
    line = " ".join(map(str, (*command, *arguments)))
    variables = _image_variables(process)
    by_command = (runtime for runtime, pattern in _PROGRAMS.items() if pattern.search(line))
    by_image = (runtime for runtime, name in _VERSION_VARIABLES.items() if name in variables)
    return next(by_command, None) or next(by_image, None)


def obstacle(template: JSONObject, container: JSONObject, runtime: Runtime) -> str:
    """Return why a container of the pod ``template`` cannot be given a debugger, or ""."""
    if shared := [key for key in ("hostNetwork", "hostPID", "shareProcessNamespace") if template["spec"].get(key)]:
        return f"its pod has {shared[0]}"
    name = _hook_variable(runtime)
    if any(entry.get("name") == name and "valueFrom" in entry for entry in container.get("env") or ()):
        return f"its {name} comes from valueFrom, and cannot be extended"
    return ""


def add_debugger(
    template: JSONObject,
    container: JSONObject,
    process: JSONObject,
    runtime: Runtime,
    image: str,
    port: int,
    *,
    inherited: Container[str] = (),
) -> None:
    """Mount the debugger's ``image`` in a container, whose runtime then listens on ``port`` of the pod's loopback.

    The liveness probe is removed, as it would kill a process that stands at a breakpoint.
    ``inherited`` are the variables that the container gets through ``envFrom``.
    """
    name = _hook_variable(runtime)
    env = container.get("env") or []
    own = [str(entry.get("value", "")) for entry in env if entry.get("name") == name]
    previous = own[-1] if own else workloads.literal(_image_variables(process).get(name, ""))
    if name in inherited and not own:
        previous = f"$({name})"
    hook, separator = (HOME, ":") if runtime is Runtime.PYTHON else (f"--require {HOME}/inspect.cjs", " ")
    added = {name: separator.join(filter(None, (hook, previous))), "SEXTANT_DEBUG_PORT": str(port)}
    container["env"] = [entry for entry in env if entry.get("name") not in added]
    container["env"] += [{"name": key, "value": value} for key, value in added.items()]
    container.pop("livenessProbe", None)
    volume = {"name": f"{_VOLUME}-{port}", "image": {"reference": image, "pullPolicy": "IfNotPresent"}}
    mount = {"name": volume["name"], "mountPath": HOME, "readOnly": True}
    container["volumeMounts"] = [*(container.get("volumeMounts") or ()), mount]
    template["spec"]["volumes"] = [*(template["spec"].get("volumes") or ()), volume]


def run_without_election(workload: JSONObject, container: JSONObject) -> bool:
    """Make a Deployment whose container has ``--leader-elect`` one replica that needs no Lease. False for any other.

    At a breakpoint it could not renew the Lease, and of several replicas the debugged one might not lead.
    """
    arguments = container.get("args") or []
    if workload["kind"] != "Deployment" or _LEADER_ELECT not in arguments:
        return False
    container["args"] = [argument for argument in arguments if argument != _LEADER_ELECT]
    spec = workload["spec"]
    spec["replicas"] = min(spec.get("replicas", 1), 1)
    if (spec.get("strategy") or {}).get("type") != "Recreate":  # the old pod is stopped first
        spec["strategy"] = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
    return True


def attach_configuration(name: str, artifact: Artifact, runtime: Runtime, port: int) -> JSONObject:
    """Return an entry of VS Code's ``launch.json``, which editors that speak DAP take as the arguments of attach."""
    mappings = [{"localRoot": str(local), "remoteRoot": remote} for local, remote in _source_roots(artifact, runtime)]
    common = {"name": name, "request": "attach"}
    if runtime is Runtime.PYTHON:
        return {**common, "type": "debugpy", "connect": {"host": "127.0.0.1", "port": port}, "pathMappings": mappings}
    return {**common, "type": "node", "address": "127.0.0.1", "port": port, "restart": True, **mappings[0]}


def _source_roots(artifact: Artifact, runtime: Runtime) -> list[tuple[Path, str]]:
    """Pair folders of this machine with those of the container: by bind mounts, else by where the build copies."""
    source = artifact.source
    files = sorted(file for file in artifact.snapshot if file.suffix in _SUFFIXES[runtime])
    roots = {
        local: remote
        for local, remote in source.bind_mounts
        if remote and any(file.is_relative_to(local) for file in files)
    }
    for file in files[:_SAMPLED_FILES]:
        if file.is_relative_to(source.directory) and not any(file.is_relative_to(root) for root in roots):
            for destination in _destinations(artifact, file)[:1]:
                local = file
                remote = destination
                while local != source.directory and local.name == posixpath.basename(remote):
                    local = local.parent
                    remote = posixpath.dirname(remote)
                roots[local] = remote
    return list(roots.items()) or [(source.directory, artifact.process.get("WorkingDir") or "/")]


def _destinations(artifact: Artifact, file: Path) -> list[str]:
    """Return the paths of a source file in the image."""
    found = []
    for origin, target in artifact.recipe_copies:
        if file == origin:
            found.append(target + file.name if target.endswith("/") else target)
        elif file.is_relative_to(origin):
            found.append(posixpath.join(target, file.relative_to(origin).as_posix()))
    return found or artifact.destinations(str(file.relative_to(artifact.source.directory))) or []


def _hook_variable(runtime: Runtime) -> str:
    return "PYTHONPATH" if runtime is Runtime.PYTHON else "NODE_OPTIONS"


def _image_variables(process: JSONObject) -> dict[str, str]:
    return {name: value for name, _, value in (line.partition("=") for line in process.get("Env") or ())}
