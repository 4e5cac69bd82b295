"""OCI images: manifests, archives, artifacts and policies."""

from sextant._shared.images.artifacts import Artifact, fetch_artifact
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import NotFoundError, VerificationError
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.manifest import Descriptor, Index, Manifest, parse_manifest
from sextant._shared.images.oci.platform import Platform, host_platform, select
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.policy.model import load_policies
from sextant._shared.images.remote.repository import Fetcher

__all__ = [
    "Artifact",
    "ContentStore",
    "Descriptor",
    "Fetcher",
    "FileEntry",
    "Index",
    "Manifest",
    "NotFoundError",
    "Platform",
    "Reference",
    "VerificationError",
    "fetch_artifact",
    "host_platform",
    "load_policies",
    "parse_manifest",
    "select",
    "write_archive",
    "write_layer",
]
