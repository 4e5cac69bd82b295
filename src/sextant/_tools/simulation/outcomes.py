"""What a simulated container does: the default, changed by rules for its image and then by its pod's annotations."""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import msgspec

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section
from sextant._systems.kubernetes.node.pod.spec import (
    app_containers,
    every_container,
    find_container,
    init_containers,
    is_sidecar,
)
from sextant._tools.simulation.files import GROUP, read_file

ANNOTATION_PREFIX = f"{GROUP}/"
_OOM_EXIT_CODE = 137
_FAILING_COMMAND = re.compile(r"(\S*sh -c )?((/usr)?/bin/)?false|\S*sh -c exit [1-9]\d?")
_UNRUN_TEST = (
    "This test did not run, since the container is only simulated. Run it with 'sextant test --containers', "
    "or state its result with the exitCode of a pod rule."
)
_USAGE_ANNOTATIONS = (f"{ANNOTATION_PREFIX}cpu", f"{ANNOTATION_PREFIX}memory")


class PodRule(Section, omit_defaults=True):
    """The behaviour of the containers whose image matches the shell pattern ``image``.

    A duration is a number of seconds or a Go duration. A field that is None leaves the default.
    """

    image: str
    start_delay: float | str | None = None
    ready_after: float | str | None = None
    ready: bool | None = None
    run_for: float | str | None = None
    exit_code: int | None = None
    oom_killed: bool | None = None
    pull_error: str | None = None
    logs: str | list[str] | None = None
    cpu: float | str | None = None
    memory: float | str | None = None

    def __post_init__(self) -> None:
        for duration in (self.start_delay, self.ready_after, None if self.run_for == "forever" else self.run_for):
            _seconds(duration)
        if not 0 <= (self.exit_code or 0) <= 255:
            raise ValueError(f"the exit code must be between 0 and 255, not {self.exit_code}")
        if any(amount < 0 for amount in self.usage().values()):
            raise ValueError("cpu and memory must not be negative")

    def usage(self) -> dict[str, int]:
        """Return the declared usage: ``cpu`` in millicores and ``memory`` in bytes."""
        usage = {}
        if self.cpu is not None:
            usage["cpu"] = Quantity.parse(str(self.cpu)).milli_value()
        if self.memory is not None:
            usage["memory"] = Quantity.parse(str(self.memory)).value()
        return usage


_ANNOTATIONS = {key.name.replace("_", "-"): key.encode_name for key in msgspec.structs.fields(PodRule)[1:]}


class _RulesFile(ConfigFile):
    rules: list[PodRule]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The behaviour of one container. Durations are in seconds, and infinite for what never happens."""

    start_delay: float
    ready_after: float
    is_ready: bool
    run_for: float
    exit_code: int
    exit_reason: str
    pull_error: str
    logs: Sequence[str]
    usage: Mapping[str, int] = field(default_factory=dict, hash=False)
    is_presumed: bool = False
    """Whether it does the work of a Job or a Helm hook, and no rule gives its result."""
    hopeless_probe: str = ""
    """The field of a probe that could never pass, whatever the image does."""


def load_pod_rules(path: Path | str) -> list[PodRule]:
    """Read a file of the kind PodRules. An invalid one raises ConfigError."""
    return read_file(path, "PodRules", _RulesFile).rules


def outcome_of(pod: JSONMapping, name: str, rules: Sequence[PodRule]) -> Outcome:
    """Return the behaviour of the pod's container ``name``. The first matching rule applies.

    Raises:
        ValueError: an annotation is unknown or invalid.

    """
    container = find_container(pod, name)
    matching = (rule for rule in rules if _matches(container.get("image") or "", rule.image))
    rule = next(matching, PodRule("*"))
    if annotated := _annotated(pod, container):
        rule = msgspec.convert(msgspec.to_builtins(rule) | annotated, PodRule, strict=False)
    exits = rule.run_for is not None or rule.exit_code is not None or rule.oom_killed or _completes(pod, container)
    is_task = container in app_containers(pod) and _completes(pod, container)
    return Outcome(
        start_delay=_seconds(rule.start_delay),
        ready_after=_seconds(rule.ready_after),
        is_ready=rule.ready is not False,
        run_for=_seconds(rule.run_for) if exits and rule.run_for != "forever" else math.inf,
        exit_code=_OOM_EXIT_CODE if rule.oom_killed else rule.exit_code or 0,
        exit_reason="OOMKilled" if rule.oom_killed else "",
        pull_error=rule.pull_error or "",
        logs=("\n".join(rule.logs) if isinstance(rule.logs, list) else rule.logs or "").splitlines(),
        usage=rule.usage(),
        is_presumed=is_task and rule.exit_code is None and not rule.oom_killed and rule.run_for != "forever",
        hopeless_probe=_hopeless_probe(container) if rule.ready is None else "",
    )


def is_helm_test(obj: JSONMapping) -> bool:
    """Whether a Pod or a Job is a hook that ``helm test`` runs."""
    events = (obj["metadata"].get("annotations") or {}).get("helm.sh/hook", "").split(",")
    return any(event.strip().lower() in {"test", "test-success"} for event in events)


def as_test(outcome: Outcome) -> Outcome:
    """Return the outcome for a container of a chart's test, which fails unless a rule gives its result."""
    if not outcome.is_presumed:
        return outcome
    return replace(outcome, exit_code=1, logs=[*outcome.logs, _UNRUN_TEST])


def annotates_usage(pod: JSONMapping) -> bool:
    return any(key.startswith(_USAGE_ANNOTATIONS) for key in pod["metadata"].get("annotations") or ())


def _matches(image: str, pattern: str) -> bool:
    """Whether an image matches. A pattern without a tag or digest matches all of them."""
    tagged = image.partition("@")[0]
    repository = tagged.rpartition(":")[0] if ":" in tagged.rpartition("/")[2] else tagged
    return any(fnmatchcase(name, pattern) for name in (image, tagged, repository))


def _completes(pod: JSONMapping, container: JSONMapping) -> bool:
    """Whether a container exits by default: an init container, or an app container of a Job or a Helm hook."""
    if container in init_containers(pod):
        return not is_sidecar(container)
    owners = pod["metadata"].get("ownerReferences") or ()
    return container in app_containers(pod) and (_is_helm_hook(pod) or any(owner["kind"] == "Job" for owner in owners))


def _hopeless_probe(container: JSONMapping) -> str:
    """Return the probe that names a port which the container lacks, or whose command only fails."""
    names = {port.get("name") for port in container.get("ports") or ()}
    for kind in ("startupProbe", "readinessProbe"):
        probe = container.get(kind) or {}
        port = (probe.get("httpGet") or probe.get("tcpSocket") or {}).get("port")
        if isinstance(port, str) and not port.isdigit() and port not in names:
            return kind
        if _FAILING_COMMAND.fullmatch(" ".join((probe.get("exec") or {}).get("command") or ())):
            return kind
    return ""


def _is_helm_hook(pod: JSONMapping) -> bool:
    """Whether Helm waits for the pod to succeed, as for those of ``helm test``."""
    can_end = pod["spec"].get("restartPolicy") in {"Never", "OnFailure"}
    return can_end and "helm.sh/hook" in (pod["metadata"].get("annotations") or ())


def _annotated(pod: JSONMapping, container: JSONMapping) -> dict[str, Any]:
    """Return the rule fields that annotations set: ``KEY`` for all app containers, then ``KEY.CONTAINER`` for one."""
    fields = {}
    for key, value in sorted((pod["metadata"].get("annotations") or {}).items()):
        if not key.startswith(ANNOTATION_PREFIX):
            continue
        setting, _, target = key.removeprefix(ANNOTATION_PREFIX).partition(".")
        if setting not in _ANNOTATIONS:
            raise ValueError(f"unknown annotation {key} (valid names: {', '.join(_ANNOTATIONS)})")
        if target and all(other["name"] != target for other in every_container(pod)):
            raise ValueError(f"annotation {key}: the pod has no container {target!r}")
        try:
            msgspec.convert({"image": "*", _ANNOTATIONS[setting]: value}, PodRule, strict=False)
        except msgspec.ValidationError as error:
            raise ValueError(f"annotation {key}: invalid value {value!r}: {error}") from error
        if target == container["name"] or (not target and container in app_containers(pod)):
            fields[_ANNOTATIONS[setting]] = value
    return fields


def _seconds(duration: float | str | None) -> float:
    try:
        seconds = float(duration or 0)
    except ValueError:
        seconds = parse_seconds(str(duration))
    if not 0 <= seconds < math.inf:
        raise ValueError(f"the duration {duration!r} must be finite and not negative")
    return seconds
