"""Downloads and loads the model that an InferenceService's ``storageUri`` refers to."""

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import unquote, urlsplit

from sextant.addons.inference.errors import InferenceError
from sextant.addons.inference.kserve.archives import is_archive, unpack
from sextant.addons.inference.kserve.buckets import download_objects
from sextant.addons.inference.model import Model
from sextant.addons.inference.repository import model_files, places_in
from sextant.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant.client.rest import RestClient
from sextant.images.locations import fetch_file
from sextant.node.volumes.claims import host_directory
from sextant.wire.egress import EgressPolicy

MAX_MODEL_BYTES = 2 << 30


async def load_model(
    uri: str,
    client: RestClient,
    namespace: str,
    image_policy: str,
    egress: EgressPolicy | None = None,
    *,
    volumes: Path | None = None,
) -> Model:
    """Fetch and load the model at a KServe ``storageUri``.

    If the policy file ``image_policy`` is given, one of its policies must accept the model. The ``egress`` policy
    restricts network addresses and host files. A ``pvc://`` claim must be in ``namespace``. ``volumes`` is the
    directory of the node's provisioned volumes.
    """
    if uri.startswith("gs://") and not image_policy:
        return await _load_bucket(uri)
    if image_policy or not uri.startswith(("pvc://", "file://")):
        return await asyncio.to_thread(
            _load_download, await fetch_file(uri, MAX_MODEL_BYTES, image_policy, egress=egress)
        )
    scheme, claim, path, *_ = urlsplit(uri)
    path, root = unquote(path).lstrip("/"), Path("/")
    if scheme == "pvc":
        root = await _claim_directory(client, namespace, claim, volumes)
    elif egress is not None:
        real = await egress.check_file(root / path)
        root = real if await asyncio.to_thread(real.is_dir) else real.parent
        path = str(real.relative_to(root))
    return await asyncio.to_thread(_load_below, root, path)


async def _load_bucket(uri: str) -> Model:
    with TemporaryDirectory(prefix="sextant-model-") as folder:
        first, *others = await download_objects(uri, Path(folder), MAX_MODEL_BYTES)
        if others:
            return await asyncio.to_thread(_load_below, Path(folder), "")
        return await asyncio.to_thread(lambda: _load_download(first.read_bytes()))


async def _claim_directory(client: RestClient, namespace: str, name: str, volumes: Path | None) -> Path:
    claim = await client.get(PERSISTENTVOLUMECLAIMS, name, namespace)
    if claim.get("status", {}).get("phase") != "Bound":
        raise InferenceError(f"the claim {name} is not bound")
    volume = await client.get(PERSISTENTVOLUMES, claim["spec"]["volumeName"])
    if (directory := await asyncio.to_thread(host_directory, volume, volumes)) is None:
        raise InferenceError(f"the volume of the claim {name} is no directory of this machine")
    return directory


def _load_download(data: bytes) -> Model:
    if not is_archive(data):
        return Model(data)
    with TemporaryDirectory(prefix="sextant-model-") as folder:
        unpack(data, Path(folder), MAX_MODEL_BYTES)
        return _load_below(Path(folder), "")


def _load_below(root: Path, path: str) -> Model:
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
    inside(place / "config.pbtxt")
    return Model(inside([*model_files(place).values()][-1]))
