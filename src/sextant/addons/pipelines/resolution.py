"""Resolves references to Tasks, Pipelines and StepActions: by name, or with the ``cluster`` or ``bundles`` resolver."""

import hashlib
import io
import re
import tarfile
from dataclasses import dataclass

import orjson

from sextant.addons.pipelines.cluster import Cluster
from sextant.addons.pipelines.model.params import values_of
from sextant.addons.pipelines.model.runs import RunError, child_metadata, child_name
from sextant.apimachinery.status import StatusError
from sextant.client.resources import ResourceType
from sextant.client.rest import WriteOptions
from sextant.foundation import yamlio
from sextant.foundation.jsonio import JSONObject
from sextant.images.errors import CodedError, ImageError
from sextant.images.oci.manifest import Manifest, parse_manifest
from sextant.images.oci.reference import parse_reference

MAX_BUNDLED_BYTES = 1 << 20
_NAME = re.compile(r"[a-z0-9][-a-z0-9.]*")
_RESOLVERS = {"": set(), "cluster": {"name", "kind", "namespace"}, "bundles": {"name", "kind", "bundle"}}


@dataclass(frozen=True, slots=True)
class Resolved:
    """A resolved Task, Pipeline or StepAction, with the source that it was fetched from."""

    document: JSONObject
    uri: str

    def record_in(self, run: JSONObject) -> JSONObject:
        """Copy the resolved object's labels, annotations and source to ``run``, and return the object's spec."""
        metadata, spec = self.document["metadata"], dict(self.document["spec"])
        label = {"labels": {f"tekton.dev/{self.document['kind'].lower()}": child_name(metadata["name"])}}
        inherited = child_metadata(run, "", metadata, run["metadata"], label)
        run["metadata"] |= {key: (run["metadata"].get(key) or {}) | inherited[key] for key in ("labels", "annotations")}
        digest = {"sha256": hashlib.sha256(orjson.dumps(spec, option=orjson.OPT_SORT_KEYS)).hexdigest()}
        run["status"]["provenance"] = {"refSource": {"uri": self.uri, "entryPoint": metadata["name"], "digest": digest}}
        return spec


async def resolve(
    cluster: Cluster, run: JSONObject, resource: ResourceType, reference: JSONObject, reason: str
) -> Resolved:
    """Fetch the Task, Pipeline or StepAction that ``reference``, such as a ``taskRef`` of ``run``, names.

    Raise ``RunError`` with ``reason`` if it is not found.
    """
    resolver = reference.get("resolver", "")
    params = {name: str(value) for name, value in values_of(reference.get("params")).items()}
    name = params.get("name") or str(reference.get("name", ""))
    kind = params.get("kind") or reference.get("kind") or resource.kind
    if resolver not in _RESOLVERS:
        raise RunError(f"resolver {resolver!r} is not supported (valid values: bundles, cluster)", reason)
    if unknown := sorted(params.keys() - _RESOLVERS[resolver]):
        raise RunError(f"resolver {resolver!r} takes no param {unknown[0]!r}", reason)
    if kind.lower() != resource.kind.lower() or not (reference.get("apiVersion") or "tekton.dev/").startswith(
        "tekton.dev/"
    ):
        raise RunError(f"{kind} {name!r} is not a {resource.kind}, and custom tasks are not supported", reason)
    if resolver == "bundles":
        try:
            return await _from_bundle(cluster, run, resource, params.get("bundle", ""), name)
        except (CodedError, StatusError, tarfile.TarError, yamlio.YAMLError) as problem:
            raise RunError(
                f"{resource.kind} {name!r} of bundle {params.get('bundle')!r}: {problem}", reason
            ) from problem
    namespace = params.get("namespace") or run["metadata"]["namespace"]
    if resolver == "cluster" and (refusal := cluster.resolver_namespaces.refusal(namespace)):
        raise RunError(refusal, reason)
    is_name = all(_NAME.fullmatch(part) for part in (name, namespace))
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
    if not isinstance(document, dict):
        raise ImageError(f"its layer holds no object of at most {MAX_BUNDLED_BYTES} bytes")
    # the server checks it as if it were applied
    trial = {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": {"generateName": "bundled-"},
        "spec": document.get("spec"),
    }
    checked = await cluster.client.create(
        resource, trial, run["metadata"]["namespace"], options=WriteOptions(field_validation="Strict", dry_run=True)
    )
    return Resolved(checked | {"metadata": {"name": name}}, f"oci://{repository.reference.with_digest(top.digest)}")
