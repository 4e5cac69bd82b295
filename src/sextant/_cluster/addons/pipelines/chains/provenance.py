"""Builds the SLSA v1 provenance of a Tekton run from its type-hinted results and parameters, as Tekton Chains does."""

import re
from collections.abc import Iterator
from typing import Any

from sextant._cluster.addons.pipelines.model.kinds import KINDS
from sextant._cluster.addons.pipelines.model.params import as_value, values_of
from sextant._cluster.addons.pipelines.model.runs import source_of
from sextant._cluster.addons.pipelines.model.variables import Value
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.secrets import URL_LOGIN
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.images.signing.dsse import PREDICATE_TYPES, Statement, Subject

BUILD_TYPE = "https://tekton.dev/chains/v2/slsa"
MAX_IMAGES = 100


def built_images(run: JSONObject) -> list[Reference]:
    """Return the images that a run reports as built, through Tekton Chains' type-hinted results.

    Those are ``*IMAGE_URL`` with ``*IMAGE_DIGEST``, ``IMAGES`` and ``*ARTIFACT_OUTPUTS``.
    """
    results = values_of(run["status"].get("results"))
    names: list[str] = []
    for name, value in results.items():
        if name == "IMAGES":
            names += re.findall(r"[^\s,]+", value) if isinstance(value, str) else list(value)
        elif name.endswith("IMAGE_URL") and (digest := results.get(name.removesuffix("URL") + "DIGEST")):
            names.append(f"{str(value).strip().partition('@')[0]}@{str(digest).strip()}")
        elif name.endswith("ARTIFACT_OUTPUTS") and isinstance(value, dict) and value.get("isBuildArtifact") == "true":
            names.append(f"{value.get('uri', '').removeprefix('oci://')}@{value.get('digest')}")
    images = [parse_reference(name) for name in names]
    if len(images) > MAX_IMAGES or not all(image.digest for image in images):
        raise InvalidArgumentError(f"the results must name at most {MAX_IMAGES} images, each with its digest")
    return list(dict.fromkeys(image.with_digest(image.digest) for image in images))


def builder_id(run: JSONObject) -> str:
    """Return the SLSA builder ID of a run.

    It names the Task or Pipeline if that is stored in the run's own namespace, and otherwise only the run.
    """
    namespace, source = run["metadata"]["namespace"], source_of(run)
    definition = KINDS[run["kind"].removesuffix("Run")]
    if source and source["uri"] == definition.path(namespace, source["entryPoint"]):
        return f"urn:tekton:{definition.kind.lower()}:{namespace}/{source['entryPoint']}"
    return f"urn:tekton:{run['kind'].lower()}:{namespace}/{run['metadata']['name']}"


def provenance(run: JSONObject, whole: JSONObject, parts: list[JSONObject]) -> Statement:
    """Return the in-toto statement with the SLSA provenance of ``run``.

    ``whole`` is the parent PipelineRun, or ``run`` itself if it has none. ``parts`` are the finished child runs of
    ``whole``.
    """
    status, found = run["status"], (dependency for part in (whole, *parts) for dependency in _dependencies(part))
    predicate = {
        "buildDefinition": {
            "buildType": BUILD_TYPE,
            "externalParameters": {"runSpec": whole["spec"]},
            "internalParameters": {} if run is whole else {"taskRunSpec": run["spec"]},
            "resolvedDependencies": list({str(dependency): dependency for dependency in found}.values()),
        },
        "runDetails": {
            "builder": {"id": builder_id(whole)},
            "metadata": {
                "invocationId": run["metadata"]["uid"],
                "startedOn": status["startTime"],
                "finishedOn": status["completionTime"],
            },
        },
    }
    return Statement(
        subject=[Subject.of(image) for image in built_images(run)],
        predicate_type=PREDICATE_TYPES["slsaprovenance1"],
        predicate=without_credentials(predicate),
    )


def without_credentials(value: Any) -> Any:
    """Strip passwords and tokens from all URLs in a value, as anyone who can pull the image can read its provenance."""
    if isinstance(value, dict):
        return {key: without_credentials(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return list(map(without_credentials, value))
    return URL_LOGIN.sub(r"\1", value) if isinstance(value, str) else value


def _dependencies(run: JSONObject) -> Iterator[JSONObject]:
    if source := source_of(run):
        yield {"name": run["kind"].removesuffix("Run").lower(), "uri": source["uri"], "digest": source["digest"]}
    for container in (*run["status"].get("steps", ()), *run["status"].get("sidecars", ())):
        name, _, digest = container.get("imageID", "").rpartition("://")[2].rpartition("@")
        if digest:
            yield {"digest": _digest_set(digest)} | ({"uri": f"oci://{name}"} if name else {})
    hints = _declared_params(run) | values_of(run["status"].get("results"))
    url, commit = (str(hints.get(f"CHAINS-GIT_{part}", "")).strip() for part in ("URL", "COMMIT"))
    if url and commit:
        yield {"name": "inputs/result", "uri": f"git+{url.removeprefix('git+')}", "digest": {"sha1": commit}}
    for hint, value in hints.items():
        if hint.endswith("ARTIFACT_INPUTS") and isinstance(value, dict) and {"uri", "digest"} <= value.keys():
            yield {"name": "inputs/result", "uri": value["uri"], "digest": _digest_set(value["digest"])}


def _declared_params(run: JSONObject) -> dict[str, Value]:
    """Return a run's values for the parameters that its task or pipeline declares.

    Extra ones do not affect the build, so they are no evidence of its source.
    """
    status, given = run["status"], values_of(run["spec"].get("params"))
    declared = (status.get("taskSpec") or status["pipelineSpec"]).get("params", ())
    return {param["name"]: given.get(param["name"], as_value(param.get("default", ""))) for param in declared}


def _digest_set(digest: str) -> dict[str, str]:
    algorithm, _, value = digest.partition(":")
    return {algorithm: value}
