"""Downloads and loads the model that an InferenceService's ``storageUri`` refers to."""

import asyncio
import hashlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.kserve.archives import is_archive, unpack
from sextant._cluster.addons.inference.kserve.buckets import download_objects
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.repository import LoadedModel, load_versions, places_in
from sextant._cluster.addons.inference.session import DEFAULT_BACKEND, Backend
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.artifacts import fetch_artifact
from sextant._shared.images.locations import fetch_file
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.images.policy.model import load_policies
from sextant._shared.images.remote.access import Access, secret_credentials
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.egress import EgressPolicy
from sextant._systems.kubernetes.node.volumes.claims import host_directory

MAX_MODEL_BYTES = 2 << 30
REGISTRY_SCHEMES = ("oci://", "registry://")

logger = logging.getLogger("sextant.inference")


class Fetched(NamedTuple):
    model: Model
    digest: str = ""
    """That of an artifact's manifest or of a downloaded file. Volumes and buckets have none."""


@dataclass(frozen=True, slots=True)
class Storage:
    """The places from which one InferenceService's models may come.

    If the policy file ``image_policy`` is given, one of its policies must accept the model. The ``egress`` policy
    restricts network addresses and host files. A ``pvc://`` claim must be in ``namespace``. ``volumes`` is the
    directory of the node's provisioned volumes.
    """

    client: RestClient
    namespace: str
    image_policy: str = ""
    egress: EgressPolicy | None = None
    volumes: Path | None = None
    backend: Backend = DEFAULT_BACKEND

    async def load(self, uri: str, digest: str = "", pull_secrets: Sequence[JSONObject] = ()) -> Fetched:
        """Fetch and load the model at a ``storageUri``. A registry is asked for ``digest``, if given, not the tag."""
        if uri.lower().startswith(REGISTRY_SCHEMES):
            return await self._pull(parse_reference(uri.partition("://")[2]), digest, pull_secrets)
        if uri.startswith("gs://") and not self.image_policy:
            return Fetched(await _load_bucket(uri, self.backend))
        if self.image_policy or not uri.startswith(("pvc://", "file://")):
            data = await fetch_file(uri, MAX_MODEL_BYTES, self.image_policy, egress=self.egress)
            digest = await asyncio.to_thread(lambda: f"sha256:{hashlib.sha256(data).hexdigest()}")
            return Fetched(await asyncio.to_thread(_load_download, data, self.backend), digest)
        scheme, claim, path, *_ = urlsplit(uri)
        path, root = unquote(path).lstrip("/"), Path("/")
        if scheme == "pvc":
            root = await _claim_directory(self.client, self.namespace, claim, self.volumes)
        elif self.egress is not None:
            real = await self.egress.check_file(root / path)
            root = real if await asyncio.to_thread(real.is_dir) else real.parent
            path = str(real.relative_to(root))
        return Fetched(await asyncio.to_thread(_load_below, root, path, self.backend))

    async def _pull(self, reference: Reference, digest: str, pull_secrets: Sequence[JSONObject]) -> Fetched:
        artifact = await fetch_artifact(
            str(reference.with_digest(digest) if digest else reference),
            load_policies(Path(self.image_policy)) if self.image_policy else [],
            max_bytes=MAX_MODEL_BYTES,
            must_be_covered=bool(self.image_policy),
            access=Access(secret_credentials(pull_secrets), egress=self.egress),
        )
        return Fetched(await asyncio.to_thread(_load_download, artifact.data, self.backend), artifact.reference.digest)


async def _load_bucket(uri: str, backend: Backend) -> Model:
    with TemporaryDirectory(prefix="sextant-model-") as folder:
        first, *others = await download_objects(uri, Path(folder), MAX_MODEL_BYTES)
        if others:
            return await asyncio.to_thread(_load_below, Path(folder), "", backend)
        return await asyncio.to_thread(lambda: _load_download(first.read_bytes(), backend))


async def _claim_directory(client: RestClient, namespace: str, name: str, volumes: Path | None) -> Path:
    claim = await client.get(PERSISTENTVOLUMECLAIMS, name, namespace)
    if claim.get("status", {}).get("phase") != "Bound":
        raise InferenceError(f"the claim {name} is not bound")
    volume = await client.get(PERSISTENTVOLUMES, claim["spec"]["volumeName"])
    if (directory := await asyncio.to_thread(host_directory, volume, volumes)) is None:
        raise InferenceError(f"the volume of the claim {name} is no directory of this machine")
    return directory


def _load_download(data: bytes, backend: Backend) -> Model:
    if not is_archive(data):
        return Model(data, backend=backend)
    with TemporaryDirectory(prefix="sextant-model-") as folder:
        unpack(data, Path(folder), MAX_MODEL_BYTES)
        return _load_below(Path(folder), "", backend)


def _load_below(root: Path, path: str, backend: Backend) -> Model:
    """Load the newest sound version of the model at ``path``, reading no file outside ``root``."""

    def inside(place: Path) -> Path:
        if not place.resolve().is_relative_to(root.resolve()):
            raise InferenceError(f"{path} leads out of its volume")
        return place

    # KServe serves ONNX with Triton, so its users name the repository around the model's folder
    place = inside(root / path)
    while place.is_dir() and len(below := places_in(place)) == 1:
        ((name, only),) = below.items()
        if name.isdecimal() or not only.is_dir():
            break
        place = inside(only)
    loaded = load_versions(place, LoadedModel(), backend, limit=1, check=inside)
    if not loaded.models:
        raise InferenceError(loaded.problem)
    if loaded.problem:
        logger.warning("an earlier version of %s is served: %s", place, loaded.problem)
    return next(iter(loaded.models.values()))
