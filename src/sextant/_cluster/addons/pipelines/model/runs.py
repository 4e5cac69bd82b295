"""Helpers shared by TaskRuns and PipelineRuns: the ``Succeeded`` condition, timestamps and owned objects."""

import hashlib
import math

import orjson

from sextant._cluster.addons.pipelines.model.kinds import GROUP
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339, rfc3339

DEFAULT_TIMEOUT = "1h0m0s"
ON_ERROR = "pipeline.tekton.dev/pipeline-task-on-error"
MAX_RUN_BYTES = 1400 << 10
"""Maximum serialized size of a run. It leaves room for a final condition below the store's object size limit."""

_CHANGEABLE = {"status": "", "statusMessage": ""}
_NOT_INHERITED = ("kubectl.kubernetes.io/", "chains.tekton.dev/")


class RunError(SextantError):
    """A TaskRun or PipelineRun has failed.

    ``reason`` goes into its ``Succeeded`` condition; empty means the validation failure reason of the run's kind.
    """

    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(message)
        self.reason = reason


def condition_of(run: JSONObject) -> JSONObject:
    found: JSONObject = (run.get("status", {}).get("conditions") or [{"status": "Unknown", "reason": ""}])[0]
    return found


def is_done(run: JSONObject) -> bool:
    return bool(condition_of(run)["status"] != "Unknown")


def has_succeeded(run: JSONObject) -> bool:
    return bool(condition_of(run)["status"] == "True")


def mark(run: JSONObject, succeeded: bool | None, reason: str, message: str, now: float) -> None:
    """Set a run's ``Succeeded`` condition. ``succeeded`` of None means Unknown; True or False finishes the run."""
    status = "Unknown" if succeeded is None else str(succeeded)
    fresh = {"type": "Succeeded", "status": status, "reason": reason, "message": message}
    if not fresh.items() <= condition_of(run).items():
        run["status"]["conditions"] = [fresh | {"lastTransitionTime": rfc3339(now)}]
    if succeeded is not None:
        run["status"]["completionTime"] = rfc3339(now)


def check_storable(run: JSONObject, reason: str) -> None:
    """Fail a run with ``reason`` if it exceeds the store's object size limit, and drop its results.

    Otherwise its final status could not be written, and it would never finish.
    """
    if (size := len(orjson.dumps(run))) <= MAX_RUN_BYTES:
        return
    status = run["status"]
    for part in (
        status,
        *(entry for key in ("steps", "childReferences", "skippedTasks") for entry in status.get(key, ())),
    ):
        part.pop("results", None)
        part.pop("whenExpressions", None)
    raise RunError(f"with its results the run has {size} bytes, the limit is {MAX_RUN_BYTES}", reason)


def is_same_work(spec: JSONObject, other: JSONObject) -> bool:
    """Whether two run specs are equal apart from the fields that cancel or stop a run."""
    return spec | _CHANGEABLE == other | _CHANGEABLE


def seconds_of(timeout: object) -> float:
    """Parse a Tekton timeout into whole seconds, the precision of API timestamps. Zero means no timeout."""
    try:
        seconds = parse_seconds(str(timeout))
    except ValueError as problem:
        raise RunError(f"timeout {timeout!r} is not a duration such as 1h30m") from problem
    if seconds < 0:
        raise RunError(f"timeout {timeout!r} should be >= 0")
    return math.ceil(seconds) or math.inf


def deadline(start: str, seconds: float) -> float:
    """Return the Unix time at which a timeout of ``seconds`` from the RFC 3339 timestamp ``start`` expires.

    One second is added, because ``start`` is truncated to whole seconds.
    """
    return parse_rfc3339(start) + seconds + 1


def by_name(items: list[JSONObject] | None) -> dict[str, JSONObject]:
    return {item["name"]: item for item in items or ()}


def child_name(name: str) -> str:
    """Shorten a name to the maximum length of a label value, keeping distinct names distinct."""
    return name if len(name) <= 63 else name[:47] + hashlib.sha256(name.encode()).hexdigest()[:16]


def child_metadata(run: JSONObject, name: str, *additions: JSONObject) -> JSONObject:
    """Build the metadata of an object owned by ``run``.

    It has an owner reference and the run's labels and annotations, overlaid with those of ``additions``.
    """
    own = run["metadata"]
    owner = {
        "apiVersion": f"{GROUP}/v1",
        "kind": run["kind"],
        "name": own["name"],
        "uid": own["uid"],
        "controller": True,
        "blockOwnerDeletion": True,
    }
    metadata = {"name": child_name(name), "namespace": own["namespace"], "ownerReferences": [owner]}
    for part in ("labels", "annotations"):
        pairs = (pair for source in (own, *additions) for pair in (source.get(part) or {}).items())
        metadata[part] = {key: value for key, value in pairs if not key.startswith(_NOT_INHERITED)}
    return metadata


def owner_of(child: JSONObject) -> JSONObject:
    """Return an object's controller owner reference, or an empty dictionary if it has none."""
    return next(
        (
            owner_reference
            for owner_reference in child["metadata"].get("ownerReferences") or ()
            if owner_reference.get("controller")
        ),
        {},
    )


def with_claims(run: JSONObject, bindings: list[JSONObject]) -> tuple[list[JSONObject], list[JSONObject]]:
    """Replace each ``volumeClaimTemplate`` in workspace bindings with a PVC.

    Return the new bindings and the PVCs to create.
    """
    bound, claims = [dict(binding) for binding in bindings], []
    for binding in bound:
        if template := binding.pop("volumeClaimTemplate", None):
            given = template.get("metadata", {})
            suffix = hashlib.sha256(f"{run['metadata']['uid']} {binding['name']}".encode()).hexdigest()[:10]
            metadata = child_metadata(run, f"{given.get('name') or 'pvc'}-{suffix}", given)
            claims.append({"metadata": metadata, "spec": template["spec"]})
            binding["persistentVolumeClaim"] = {"claimName": metadata["name"]}
    return bound, claims


def source_of(run: JSONObject) -> JSONObject:
    """Return ``uri``, ``entryPoint`` and ``digest`` of a run's referenced task or pipeline; empty if it is embedded."""
    source: JSONObject = run.get("status", {}).get("provenance", {}).get("refSource", {})
    return source


def definition_name(run: JSONObject) -> str:
    """Return the name of the task or pipeline that a run refers to, or the run's own if that is embedded."""
    source, label = source_of(run), f"{GROUP}/{run.get('kind', '').removesuffix('Run').lower()}"
    is_path = source.get("uri", "").startswith("git+")
    name = (run["metadata"].get("labels") or {}).get(label) if is_path else source.get("entryPoint")
    return str(name or run["metadata"]["name"])
