"""Resolves references to Tasks, Pipelines and StepActions: by name, or by ``cluster``, ``bundles`` or ``git``."""

import hashlib
import io
import tarfile
from dataclasses import dataclass, field, replace
from functools import partial

import orjson

from sextant._cluster.addons.pipelines.cluster import OBJECT_NAME, Cluster
from sextant._cluster.addons.pipelines.git import GitError, GitRemote, parse_url
from sextant._cluster.addons.pipelines.model import v1beta1
from sextant._cluster.addons.pipelines.model.params import values_of
from sextant._cluster.addons.pipelines.model.runs import RunError, child_metadata, child_name
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import CodedError, ImageError
from sextant._shared.images.oci.manifest import Manifest, parse_manifest
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.egress import egress_policy
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import WriteOptions

MAX_BUNDLED_BYTES = 1 << 20
_RESOLVERS = {
    "": set(),
    "cluster": {"name", "kind", "namespace"},
    "bundles": {"name", "kind", "bundle"},
    "git": {"url", "revision", "pathInRepo", "gitToken", "gitTokenKey"},
}


@dataclass(frozen=True, slots=True)
class Resolved:
    """A resolved Task, Pipeline or StepAction, with the source that it was fetched from."""

    document: JSONObject
    uri: str
    source: JSONObject = field(default_factory=dict)
    """The ``entryPoint`` and ``digest`` for the provenance, if they are not the name and the digest of the spec."""

    def record_in(self, run: JSONObject) -> JSONObject:
        """Copy the resolved object's labels, annotations and source to ``run``, and return the object's spec."""
        metadata, spec = self.document["metadata"], dict(self.document["spec"])
        label = {"labels": {f"tekton.dev/{self.document['kind'].lower()}": child_name(metadata["name"])}}
        inherited = child_metadata(run, "", metadata, run["metadata"], label)
        run["metadata"] |= {key: (run["metadata"].get(key) or {}) | inherited[key] for key in ("labels", "annotations")}
        digest = {"sha256": hashlib.sha256(orjson.dumps(spec, option=orjson.OPT_SORT_KEYS)).hexdigest()}
        source = {"uri": self.uri, "entryPoint": metadata["name"], "digest": digest} | self.source
        run["status"]["provenance"] = {"refSource": source}
        return spec


async def resolve(
    cluster: Cluster, run: JSONObject, resource: ResourceType, reference: JSONObject, reason: str
) -> Resolved:
    """Fetch the Task, Pipeline or StepAction that ``reference``, such as a ``taskRef`` of ``run``, names.

    Raise ``RunError`` with ``reason`` if it is not found, and ``InProgressError`` while a server is asked.
    """
    resolver = reference.get("resolver", "")
    params = {name: str(value) for name, value in values_of(reference.get("params")).items()}
    name = params.get("name") or str(reference.get("name", ""))
    kind = params.get("kind") or reference.get("kind") or resource.kind
    if resolver not in _RESOLVERS:
        raise RunError(f"resolver {resolver!r} is not supported (valid values: bundles, cluster, git)", reason)
    if unknown := sorted(params.keys() - _RESOLVERS[resolver]):
        raise RunError(f"resolver {resolver!r} takes no param {unknown[0]!r}", reason)
    if kind.lower() != resource.kind.lower() or not (reference.get("apiVersion") or "tekton.dev/").startswith(
        "tekton.dev/"
    ):
        raise RunError(f"{kind} {name!r} is not a {resource.kind}, and custom tasks are not supported", reason)
    request = f"{resolver} {resource.kind} {name} {params}"
    if resolver == "bundles":
        try:
            fetch = partial(_from_bundle, cluster, run, resource, bundle := params.get("bundle", ""), name)
            return await cluster.fetches.result(run, parse_reference(bundle).host, request, fetch)
        except (CodedError, RunError, StatusError, tarfile.TarError, yamlio.YAMLError) as problem:
            raise RunError(
                f"{resource.kind} {name!r} of bundle {params.get('bundle')!r}: {problem}", reason
            ) from problem
    if resolver == "git":
        try:
            fetch = partial(_from_git, cluster, run, resource, params)
            return await cluster.fetches.result(run, _git_server(params), request, fetch)
        except (CodedError, GitError, RunError, StatusError, yamlio.YAMLError) as problem:
            raise RunError(f"{resource.kind} {params.get('pathInRepo', '')!r} from git: {problem}", reason) from problem
    namespace = params.get("namespace") or run["metadata"]["namespace"]
    if resolver == "cluster" and (refusal := cluster.resolver_namespaces.refusal(namespace)):
        raise RunError(refusal, reason)
    is_name = all(OBJECT_NAME.fullmatch(part) for part in (name, namespace))
    if not is_name or (found := await cluster.find(resource, name, namespace)) is None:
        raise RunError(f'{resource.group_resource} "{name}" not found in namespace "{namespace}"', reason)
    return Resolved(found, resource.path(namespace, name))


async def _from_bundle(cluster: Cluster, run: JSONObject, resource: ResourceType, bundle: str, name: str) -> Resolved:
    wanted = {"dev.tekton.image.kind": resource.kind.lower(), "dev.tekton.image.name": name}
    async with (await cluster.access_of(run)).open(parse_reference(bundle)) as repository:
        top, data = await repository.manifest(repository.reference.target)
        layers = manifest.layers if isinstance(manifest := parse_manifest(data), Manifest) else ()
        layer = next((layer for layer in layers if wanted.items() <= layer.annotations.items()), None)
        if layer is None or layer.size > MAX_BUNDLED_BYTES:
            raise ImageError(f"not found, or larger than {MAX_BUNDLED_BYTES} bytes")
        data = await repository.blob(layer)
    with tarfile.open(fileobj=io.BytesIO(data), mode="r|*") as archive:
        member = archive.next()
        file = archive.extractfile(member) if member and member.size <= MAX_BUNDLED_BYTES else None
        document = yamlio.load(file.read()) if file else None
    checked = await _validated(cluster, run, resource, document)
    return Resolved(checked | {"metadata": {"name": name}}, f"oci://{repository.reference.with_digest(top.digest)}")


def _git_server(params: dict[str, str]) -> str:
    if missing := sorted({"url", "pathInRepo"} - params.keys()):
        raise GitError(f"missing required git resolver params: {', '.join(missing)}")
    return parse_url(params["url"]).netloc


async def _from_git(cluster: Cluster, run: JSONObject, resource: ResourceType, params: dict[str, str]) -> Resolved:
    login = ""
    if secret := params.get("gitToken"):
        token = await cluster.secret_value(run["metadata"]["namespace"], secret, params.get("gitTokenKey", "token"))
        login = f"git:{token.decode(errors='replace').strip()}"
    remote, path = GitRemote(params["url"], egress_policy(cluster.client), login), params["pathInRepo"]
    data, commit = await remote.read(params.get("revision") or "main", path, MAX_BUNDLED_BYTES)
    document = yamlio.load(data)
    checked = await _validated(cluster, run, resource, document)
    name = document["metadata"].get("name") if isinstance(document.get("metadata"), dict) else ""
    if not isinstance(name, str) or not OBJECT_NAME.fullmatch(name):
        raise GitError(f"{path} has no valid metadata.name")
    source = {"entryPoint": path, "digest": {"sha1": commit}}
    return Resolved(checked | {"metadata": {"name": name}}, f"git+{remote.url}", source)


async def _validated(cluster: Cluster, run: JSONObject, resource: ResourceType, document: object) -> JSONObject:
    """Return a fetched object as the API server would store it, by a dry run."""
    if not isinstance(document, dict) or document.get("kind", resource.kind) != resource.kind:
        raise RunError(f"it holds no {resource.kind} of at most {MAX_BUNDLED_BYTES} bytes")
    if document.get("apiVersion") == f"{resource.group}/{v1beta1.VERSION}":
        resource = replace(resource, version=v1beta1.VERSION)
    trial = {"metadata": {"generateName": "resolved-"}, "spec": document.get("spec")}
    checked = await cluster.client.create(
        resource, trial, run["metadata"]["namespace"], options=WriteOptions(field_validation="Strict", dry_run=True)
    )
    if resource.version == v1beta1.VERSION:
        v1beta1.convert(resource.kind, checked["spec"])
    return checked
