"""Builds the pod of a TaskRun attempt. Sidecars and all steps but the last are init containers, to keep the order."""

import posixpath

from sextant._cluster.addons.pipelines.model.credentials import DOCKER_CONFIG
from sextant._cluster.addons.pipelines.model.kinds import VOLUME_SOURCES
from sextant._cluster.addons.pipelines.model.runs import by_name, child_metadata, child_name
from sextant._cluster.addons.pipelines.taskrun import openssh, results
from sextant._cluster.addons.pipelines.taskrun.steps import (
    CREDENTIALS,
    RESULTS,
    STEPS,
    Attempt,
    container_name,
    merged,
    step_directory,
)
from sextant._cluster.addons.pipelines.taskrun.wrapper import (
    LIBRARY,
    SCRIPTS,
    SIDECAR,
    needs_wrapper,
    script_text,
    shell_of,
    wrapper,
)
from sextant._shared.foundation.formats.jsonio import JSONObject

RUN_LABEL = "tekton.dev/taskRun"
_SHARED = {"workspace": "/workspace", "home": "/tekton/home", "results": RESULTS}
_GIT_SETTINGS = {
    ".git-credentials": {
        "include.path": f"{CREDENTIALS}/.gitconfig",
        "credential.helper": (
            f'!f() {{ [ "$1" != get ] || git credential-store --file={CREDENTIALS}/.git-credentials get; }}; f'
        ),
    },
    ".ssh/config": {
        "core.sshCommand": f'[ -e ~/.ssh ] || (umask 077; cp -RL {CREDENTIALS}/.ssh ~/); "${{GIT_SSH:-ssh}}"',
    },
}
"""By credential file, what leads git to it in a step that has no wrapper to copy it to its home."""
_TEKTON_ONLY = frozenset(
    [
        "computeResources",
        "displayName",
        "onError",
        "params",
        "results",
        "script",
        "stderrConfig",
        "stdoutConfig",
        "timeout",
        "when",
        "workspaces",
    ]
)


class PodBuilder:
    """Builds the pod for one attempt of a TaskRun.

    ``credentials`` are the credential files in the pod's Secret. ``shell_image`` is the image that reads the results if
    no step has a shell.
    """

    def __init__(self, attempt: Attempt, credentials: dict[str, str], shell_image: str = "") -> None:
        self._attempt = attempt
        self._credentials = credentials
        self._shell_image = shell_image
        self._collector = results.collector(attempt)
        self._scripts: dict[str, str] = {}
        self._numbers = {step["name"]: number for number, step in enumerate(attempt.all_steps)}
        self._isolated = {
            use["name"]
            for container in (*attempt.all_steps, *attempt.sidecars)
            for use in container.get("workspaces", ())
        }
        text = str(attempt.steps)
        self.wrapped = {
            step["name"]: step
            for step in attempt.steps
            if needs_wrapper(step)
            or any(f"{place}/exitCode" in text for place in self._places(step["name"]))
            or (shell_of(step) and (self._collector or credentials))
        }
        """The steps that run under the shell wrapper, by name.

        Each needs a script or a command before ``pod`` is called.
        """

    def secret(self) -> JSONObject:
        files = {path.replace("/", "_"): text for path, text in self._credentials.items()}
        return {"metadata": child_metadata(self._attempt.run, self._attempt.pod_name), "stringData": files}

    def pod(self) -> JSONObject:
        attempt, run = self._attempt, self._attempt.run
        containers = [*map(self._sidecar, attempt.sidecars), *map(self._step, range(len(attempt.steps)))]
        if self._collector:
            containers.append(self._results_container())
            if len(self.wrapped) < len(attempt.steps):
                containers.insert(len(attempt.sidecars), self._results_sidecar())
        labels = {RUN_LABEL: run["metadata"]["name"], f"{RUN_LABEL}UID": run["metadata"]["uid"]}
        annotations = {_annotation(name): text for name, text in self._scripts.items()}
        spec = {key: value for key, value in attempt.pod_template.items() if key != "env"} | {
            "restartPolicy": "Never",
            "serviceAccountName": run["spec"].get("serviceAccountName") or "default",
            "initContainers": containers[:-1],
            "containers": containers[-1:],
            "volumes": [*self._volumes(), *attempt.volumes, *attempt.pod_template.get("volumes", ())],
        }
        return {
            "metadata": child_metadata(run, attempt.pod_name, {"labels": labels, "annotations": annotations}),
            "spec": spec,
        }

    def _step(self, position: int) -> JSONObject:
        step, *later = self._attempt.steps[position:]
        container, number = self._container(step, container_name(step)), self._numbers[step["name"]]
        if resources := self._attempt.run["spec"].get("computeResources"):
            container["resources"] = resources
        if step.get("script"):
            container["command"] = [self._script(f"script-{number}", script_text(step))]
        if step["name"] in self.wrapped:
            # results of a failed task can be collected only if every later step knows how to skip itself
            defers = bool(self._collector) and all(container["name"] in self.wrapped for container in later)
            words = [*container["command"], *container.get("args", ())]
            self._wrap(
                container,
                step,
                f"step-{number}",
                wrapper(step, words, defers=defers, has_credentials=bool(self._credentials)),
            )
        elif openssh.USER_CONFIG in self._credentials:
            self._configure_openssh(container["volumeMounts"])
        return container

    def _configure_openssh(self, mounts: list[JSONObject]) -> None:
        if not openssh.covers_system_config(mounts):
            self._script("ssh-config", openssh.system_config(self._credentials[openssh.USER_CONFIG]))
            place = {"mountPath": openssh.SYSTEM_CONFIG, "subPath": "ssh-config"}
            mounts.append({"name": "tekton-internal-scripts", **place, "readOnly": True})

    def _sidecar(self, sidecar: JSONObject) -> JSONObject:
        container = self._container(sidecar, child_name(f"sidecar-{sidecar['name']}")) | {"restartPolicy": "Always"}
        if sidecar.get("script"):
            container["command"] = [self._script(container["name"], script_text(sidecar))]
        if shell_of(sidecar):
            self._wrap(container, sidecar, "sidecar", SIDECAR)
        if probe := sidecar.get("readinessProbe"):
            # steps wait until sidecars are ready, and Kubernetes waits only for a startup probe
            container["startupProbe"] = {
                "periodSeconds": 1,
                **probe,
                "successThreshold": 1,
                "failureThreshold": 1 << 30,
            }
        return container

    def _results_container(self) -> JSONObject:
        model = [self._attempt.steps[-1], *self.wrapped.values()][-1]
        like = {
            key: model[key]
            for key in ("image", "imagePullPolicy", "securityContext", "computeResources")
            if key in model
        }
        if self._shell_image and not self.wrapped:
            like["image"] = self._shell_image
        command = [shell_of(model) or "/bin/sh", self._script("results", self._collector)]
        return self._container(like | {"command": command}, results.CONTAINER)

    def _results_sidecar(self) -> JSONObject:
        container = self._results_container()
        command = [container["command"][0], self._script("results-on-failure", results.when_stopped(self._collector))]
        return container | {
            "name": results.SIDECAR,
            "command": command,
            "resources": {},
            "restartPolicy": "Always",
            "stdin": True,
        }

    def _wrap(self, container: JSONObject, step: JSONObject, name: str, text: str) -> None:
        self._script("step.sh", LIBRARY)
        container["command"] = [shell_of(step) or "/bin/sh", self._script(name, text), *container["command"]]

    def _script(self, name: str, text: str) -> str:
        self._scripts[name] = text
        return f"{SCRIPTS}/{name}"

    def _container(self, step: JSONObject, name: str) -> JSONObject:
        own = {key: value for key, value in step.items() if key not in _TEKTON_ONLY}
        own |= {"name": name, "resources": step.get("computeResources", {})}
        if step.get("workingDir"):
            own["workingDir"] = posixpath.join("/workspace", step["workingDir"])
        implied = merged({"volumeMounts": self._internal_mounts(name)}, {"volumeMounts": self._workspace_mounts(step)})
        if DOCKER_CONFIG in self._credentials and step.get("name") not in self.wrapped:
            implied["env"] = [{"name": "DOCKER_CONFIG", "value": f"{CREDENTIALS}/.docker"}]
        if step.get("name") not in self.wrapped and (variables := _git_variables(self._credentials)):
            implied.setdefault("env", []).extend({"name": key, "value": value} for key, value in variables.items())
        return merged(merged(implied, own), {"env": self._attempt.pod_template.get("env", [])})

    def _places(self, step: str) -> tuple[str, str]:
        return step_directory(step), f"{STEPS}/{self._numbers[step]}"

    def _internal_mounts(self, container: str) -> list[JSONObject]:
        mounts = [*((name, path, False) for name, path in _SHARED.items()), ("scripts", SCRIPTS, True)]
        mounts += [("creds", CREDENTIALS, True)] if self._credentials else []
        for name, step in self.wrapped.items():
            mounts += [
                (f"step-{self._numbers[name]}", place, container_name(step) != container)
                for place in self._places(name)
            ]
        return [
            {"name": f"tekton-internal-{name}", "mountPath": path, "readOnly": closed} for name, path, closed in mounts
        ]

    def _workspace_mounts(self, step: JSONObject) -> list[JSONObject]:
        """Return a step's workspace volume mounts.

        A workspace that some containers request by name is mounted only in those containers.
        """
        attempt, asked = self._attempt, by_name(step.get("workspaces"))
        return [
            {
                "name": attempt.volume_name(name),
                "mountPath": asked.get(name, {}).get("mountPath") or attempt.workspaces[name]["mountPath"],
                "subPath": binding.get("subPath", ""),
                "readOnly": attempt.workspaces[name].get("readOnly", False),
            }
            for name, binding in attempt.bindings.items()
            if name in asked or name not in self._isolated
        ]

    def _volumes(self) -> list[JSONObject]:
        empty = [*_SHARED, *(f"step-{self._numbers[name]}" for name in self.wrapped)]
        scripts = [
            {"path": name, "fieldRef": {"fieldPath": f"metadata.annotations['{_annotation(name)}']"}}
            for name in self._scripts
        ]
        internal: JSONObject = {name: {"emptyDir": {}} for name in empty}
        internal["scripts"] = {"downwardAPI": {"defaultMode": 0o555, "items": scripts}}
        if self._credentials:
            items = [{"key": path.replace("/", "_"), "path": path} for path in self._credentials]
            items += openssh.private_copies(items) if "ssh-config" in self._scripts else []
            internal["creds"] = {"secret": {"secretName": self._attempt.pod_name, "items": items}}
        sources = {f"tekton-internal-{name}": source for name, source in internal.items()}
        for name, binding in self._attempt.bindings.items():
            sources[self._attempt.volume_name(name)] = {key: binding[key] for key in VOLUME_SOURCES if key in binding}
        return [{"name": name, **source} for name, source in sources.items()]


def _git_variables(credentials: dict[str, str]) -> dict[str, str]:
    settings = [setting for file in credentials for setting in _GIT_SETTINGS.get(file, {}).items()]
    variables = {"GIT_CONFIG_COUNT": str(len(settings))} if settings else {}
    for number, (key, value) in enumerate(settings):
        variables |= {f"GIT_CONFIG_KEY_{number}": key, f"GIT_CONFIG_VALUE_{number}": value}
    return variables


def _annotation(script: str) -> str:
    return f"scripts.tekton.dev/{script}"
