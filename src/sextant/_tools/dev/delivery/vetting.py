"""What ``sextant pipeline init`` accepts of a repository, to which others can push."""

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

from sextant._cluster.addons.pipelines.catalogue import catalogue_text
from sextant._cluster.addons.pipelines.triggers.kinds import EVENTLISTENERS, GITPOLLERS
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.client.apply.manifests import parse_manifests
from sextant._shared.kube.client.resources import CLUSTERROLEBINDINGS, ROLEBINDINGS, ROLES, SERVICEACCOUNTS
from sextant._tools.dev.delivery.manifests import (
    ACCOUNTS,
    APPLICATION,
    BUILD_CACHE,
    MOUNTS_TOKEN,
    PIPELINE,
    TRIGGERS,
    Flow,
)
from sextant._tools.dev.delivery.repository import Repository, fetch_url
from sextant._tools.dev.delivery.stages import RECIPE
from sextant._tools.project.builds.building import BUILD_INPUTS
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import describe
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.python_metadata import text_of
from sextant._tools.project.trust.review import Concern, host_access, host_concerns, mappings_in, rights_of

_READ_SUFFIXES = (".py", ".go", ".txt", ".in", ".toml", ".cfg", ".ini", ".mod", ".sum", ".work")
_SECRET_REFERENCES = ("secret", "secrets", "secretRef", "secretKeyRef", "imagePullSecrets", "nodePublishSecretRef")
_GO_FOLDER = re.compile(r"""(?:=>|^\s*(?:use\s)?)\s*(?:["`]([./][^"`]*)|(\.\S*|/[^/\s]\S*))""", re.MULTILINE)


def check_checkout(repository: Repository, boundary: Boundary) -> None:
    """Check the files that ``init`` reads or writes, and the folders that a Go module takes packages from."""
    directory = repository.checkout
    for name in (*BUILD_INPUTS, PIPELINE, TRIGGERS, APPLICATION, RECIPE, ".gitignore", "go.mod", "go.work", "vendor"):
        boundary.check(directory / name, "the file")
    boundary.check_links(directory / name for name in repository.files if name.endswith(_READ_SUFFIXES))
    for file in (directory / "go.mod", directory / "go.work"):
        for folder in map("".join, _GO_FOLDER.findall(text_of(file))):
            boundary.check(Path(os.path.normpath(directory.resolve() / folder)), f"{file.name} names")


def check_kept_image(flow: Flow, directory: Path, say: Progress) -> None:
    """Raise if the existing pipeline builds the policies' image in another registry; warn if it builds another."""
    file = directory / PIPELINE
    path = f"/{flow.namespace}/{flow.name}"
    for image in _kept_values(file, "image", "image"):
        if image == flow.image:
            continue
        if image.endswith(path) and "$(" not in image:
            raise DevError(
                f"{file} builds {image}, but the signature policies would cover only {flow.image}: "
                f"give --registry {shlex.quote(image.removesuffix(path))}, or --force to write the files anew"
            )
        say(
            f"warning: {file} builds {image}, but the policies cover only {flow.image}: "
            "give the --registry, --namespace and --name that it was written with, or add policies for it"
        )


def check_kept_url(flow: Flow, directory: Path, say: Progress) -> None:
    """Raise if the existing pipeline fetches another URL than the provenance policy's; warn if it has a variable."""
    file = directory / PIPELINE
    for url in map(fetch_url, _kept_values(file, "fetch", "url")):
        if url == flow.repository.url:
            continue
        if "$(" not in url:
            raise DevError(
                f"{file} fetches {url}, but the provenance policy would accept only {flow.repository.url}: "
                f"give --url {shlex.quote(url)}, or --force to write the files anew"
            )
        say(f"warning: {file} fetches {url}, but the provenance policy accepts only {flow.repository.url}")


def _kept_values(file: Path, task_name: str, parameter: str) -> list[str]:
    """Return the strings that a pipeline's file, if it exists, passes to a task as this parameter."""
    if not presence.exists(file):
        return []
    specs = (manifest.obj.get("spec") for manifest in parse_manifests(str(file), file.read_bytes()))
    tasks = (task for spec in specs for task in _named(spec, "tasks", task_name))
    values = (param.get("value") for task in tasks for param in _named(task, "params", parameter))
    return [value for value in values if isinstance(value, str)]


def _named(parent: object, key: str, name: str) -> list[JSONObject]:
    """Return the items of the list ``parent[key]`` with this name. The server refuses what is malformed."""
    items = parent.get(key) if isinstance(parent, dict) else None
    return (
        [one for one in items if isinstance(one, dict) and one.get("name") == name] if isinstance(items, list) else []
    )


def own_documents(flow: Flow, directory: Path, say: Progress) -> list[JSONObject]:
    """Return the objects of the pipeline's files that have a kind and a namespace that ``init`` itself writes.

    Its cluster-wide binding must be unchanged. Each other object is left out with a warning. The trigger's account
    mounts no token unless the file says so.
    """
    written = list(_written(flow))
    slots = {_slot(obj) for obj in written}
    slots |= {(source.group, source.kind, flow.namespace) for source in (GITPOLLERS, EVENTLISTENERS)}
    documents = []
    for file in (directory / PIPELINE, directory / TRIGGERS):
        for obj in (manifest.obj for manifest in parse_manifests(str(file), file.read_bytes())):
            is_cluster_wide = obj["kind"] == CLUSTERROLEBINDINGS.kind
            if not is_cluster_wide:
                obj["metadata"]["namespace"] = obj["metadata"].get("namespace") or flow.namespace
            if (obj["kind"], obj["metadata"]["name"]) == (SERVICEACCOUNTS.kind, f"{flow.name}-trigger"):
                obj.setdefault(MOUNTS_TOKEN, False)
            if _slot(obj) in slots and (not is_cluster_wide or _is_written_binding(obj, written)):
                documents.append(obj)
            else:
                say(
                    f"warning: {describe(obj)} in {file} is not applied, as init writes no such object with this "
                    "--name, --namespace and --staging: read it, and if you trust it, use 'sextant apply'"
                )
    return documents


def concerns_of(flow: Flow, documents: list[JSONObject], installed: Sequence[JSONObject] = ()) -> list[Concern]:
    """Return what to tell of the repository's objects. Rights beyond those that ``init`` writes need approval.

    So does access to the host, unless the pipeline's ``installed`` objects have it already.
    """
    written = list(_written(flow))
    concerns = []
    # The files may have been written with other flags than today's.
    usual = {f"the Secret {flow.webhook_secret}", f"the Secret {flow.status_secret}", f"the claim {BUILD_CACHE}"}
    usual |= {f"the Task {task['metadata']['name']}" for task in yamlio.load_all(catalogue_text("tools"))}
    usual = usual.union(*map(_references, written))
    for obj in documents:
        peers = [other for other in written if _slot(other) == _slot(obj)]
        if obj["kind"] == ROLES.kind and (added := _added_rights(obj, peers)):
            concerns.append(Concern(obj, f"has rights that init does not give: {added}", needs_approval=True))
        elif obj["kind"] == ROLEBINDINGS.kind and not _is_written_binding(obj, peers):
            reason = f"grants {obj.get('roleRef')} to {obj.get('subjects')}, which init does not"
            concerns.append(Concern(obj, reason, needs_approval=True))
        elif obj["kind"] == CLUSTERROLEBINDINGS.kind:
            concerns.append(Concern(obj, f"is cluster-wide, and grants {obj['roleRef']['name']}"))
        elif unusual := ", ".join(sorted(set(_references(obj)) - usual)):
            concerns.append(Concern(obj, f"has what init does not write: {unusual}", needs_approval=True))
        expected = [access for peer in peers for access in host_access(peer)]
        concerns += host_concerns(obj, [*expected, *(access for one in installed for access in host_access(one))])
    return concerns


def _references(obj: JSONObject) -> Iterator[str]:
    """Yield what gives an object's runs their rights: accounts, Secrets, claims, and definitions that are not reviewed.

    Its own name is among them, since it replaces whatever has that name.
    """
    yield f"the name {obj['metadata']['name']}"
    for mapping in mappings_in(obj):
        # A template's parameters are replaced in keys too, so any field could hide behind one.
        yield from (f"a variable in the key {key}" for key in mapping if "$(" in str(key))
        yield from _credentials(mapping, is_top=mapping is obj.get("spec"))
        yield from _definitions(mapping)


def _credentials(mapping: JSONObject, *, is_top: bool) -> Iterator[str]:
    """Yield the accounts, tokens, Secrets and claims that a mapping names. ``is_top`` is for an object's ``spec``."""
    name = mapping.get("name")
    task = mapping.get("pipelineTaskName")
    for key, value in mapping.items():
        if key in ("serviceAccountName", "taskServiceAccountName"):
            user = f"the task {task}" if task else "the triggers" if is_top else "every task"
            yield f"the service account {value} for {user}"
        elif key == "serviceAccountToken" or (key == MOUNTS_TOKEN and value is not False):
            yield "a service account's token in a pod"
        elif key == "secretName" or (key, name) == ("value", "secret"):  # a parameter of commit-status
            yield f"the Secret {value}"
        elif key in _SECRET_REFERENCES:
            yield from (f"the Secret {secret['name']}" for secret in mappings_in(value) if "name" in secret)
        elif key == "claimName":
            yield f"the claim {value}"


def _definitions(mapping: JSONObject) -> Iterator[str]:
    """Yield where a mapping takes steps, tasks or triggers from."""
    name = mapping.get("name")
    for key, value in mapping.items():
        fields = value if isinstance(value, dict) else {}
        if key in ("taskRef", "taskSpec", "pipelineRef") and str(name) in ACCOUNTS:
            steps = "embedded" if key == "taskSpec" else value
            yield f"other steps in the task {name}, which has an account ({steps})"
        elif key in ("resolver", "bundle"):
            yield f"a definition from the {key} {value}"
        elif key == "pipelineSpec":
            yield "an embedded Pipeline"
        elif key in ("taskRef", "pipelineRef") and "name" in fields:
            yield f"the {key.removesuffix('Ref').title()} {fields['name']}"
        elif key == "steps":
            yield from (f"the StepAction {step['ref']}" for step in mappings_in(value) if "ref" in step)
        elif key == "template" and "ref" in fields:
            yield f"the TriggerTemplate {fields['ref']}"
        elif key == "triggerRef" or (key == "labelSelector" and "topologyKey" not in mapping):  # not a pod's affinity
            yield f"the Triggers {value}"


def _written(flow: Flow) -> Iterator[JSONObject]:
    texts = flow.files()
    for name in (PIPELINE, TRIGGERS):
        yield from (manifest.obj for manifest in parse_manifests(name, texts[name].encode()))


def _slot(obj: JSONObject) -> tuple[str, str, str]:
    return obj["apiVersion"].rpartition("/")[0], obj["kind"], obj["metadata"].get("namespace", "")


def _is_written_binding(binding: JSONObject, written: list[JSONObject]) -> bool:
    def essence(obj: JSONObject) -> tuple[object, ...]:
        return obj["kind"], obj["metadata"]["name"], obj.get("roleRef"), obj.get("subjects")

    return essence(binding) in map(essence, written)


def _added_rights(role: JSONObject, written: list[JSONObject]) -> str:
    namesakes = [other for other in written if other["metadata"]["name"] == role["metadata"]["name"]]
    try:
        added = rights_of(role).difference(*map(rights_of, namesakes))
    except (AttributeError, TypeError) as error:
        raise DevError(f"{describe(role)} is malformed: {error!r}") from error
    return ", ".join(sorted(f"{verb} {resource}" for _, resource, verb in added))
