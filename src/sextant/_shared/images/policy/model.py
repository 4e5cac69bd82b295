"""The ClusterImagePolicy model. Unsupported fields are rejected, never ignored."""

import functools
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.formats.regex import Regex
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.documents import decode
from sextant._shared.images.oci.reference import Reference, is_digest
from sextant._shared.images.remote.access import HUB_NAMES
from sextant._shared.images.signing.dsse import predicate_uri
from sextant._shared.images.signing.keyless import Signer
from sextant._shared.images.signing.keys import PublicKey, load_public_keys

KIND = "ClusterImagePolicy"
_PUBLIC_FULCIO, _PUBLIC_REKOR = "https://fulcio.sigstore.dev", "https://rekor.sigstore.dev"
_HUB_GLOBS = {"*": "docker.io/library/*", "*/*": "docker.io/*/*"}
_SOME = msgspec.Meta(min_length=1, max_length=256)


class _Part(msgspec.Struct, rename="camel", forbid_unknown_fields=True, frozen=True):
    pass


class Pattern(_Part, frozen=True):
    """An image glob, ``REPOSITORY[@DIGEST]``. ``*`` matches anything but a slash, and ``**`` matches anything."""

    glob: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_:/*.@\[\]-]+\Z", max_length=512)]

    def __post_init__(self) -> None:
        last = self.glob.partition("@")[0].rpartition("/")[2]
        if ":" in last and ("/" in self.glob or not re.search(r":[0-9]+\*\*", last)):
            raise ValueError(f"glob {self.glob!r} names a tag, which a digest would get around: name the repository")

    @property
    def names_digest(self) -> bool:
        return "@" in self.glob

    def matches_repository(self, image: Reference) -> bool:
        glob = self.glob.partition("@")[0].lower().replace(":443/", "/")
        return any(map(_compiled(_HUB_GLOBS.get(glob, glob)).fullmatch, _spellings(image)))

    def matches(self, image: Reference) -> bool:
        return self.matches_repository(image) and _compiled(self.glob.partition("@")[2] or "*").fullmatch(image.digest)


@functools.lru_cache(maxsize=1024)
def _compiled(glob: str) -> Regex:
    return Regex(re.escape(glob).replace(r"\*\*", ".*").replace(r"\*", "[^/]*"))


def _spellings(image: Reference) -> list[str]:
    """Return the equivalent spellings of a repository name, so that a policy matches all of them."""
    host = re.sub(r":0+(?=[0-9]+$)", ":", image.host.lower()).removesuffix(":443")
    if host not in HUB_NAMES:
        return [f"{host}/{image.path}"]
    paths = {image.path, re.sub(r"^library/(?=[^/]*$)", "", image.path)}
    # docker.io/example.com/app must not pass for example.com/app
    short = [path for path in paths if not re.match(r"([^/]*\.[^/]*|localhost)/", path)]
    return [*(f"{name}/{path}" for name in HUB_NAMES for path in paths), *short]


class Key(_Part, frozen=True):
    data: str
    hash_algorithm: Literal["", "sha224", "sha256", "sha384", "sha512"] = ""

    def __post_init__(self) -> None:
        self.load()

    def load(self) -> list[PublicKey]:
        return load_public_keys(self.data.encode(), "key.data", self.hash_algorithm)


class Identity(_Part, frozen=True):
    issuer: str = ""
    subject: str = ""
    issuer_reg_exp: str = ""
    subject_reg_exp: str = ""

    def __post_init__(self) -> None:
        if bool(self.issuer) == bool(self.issuer_reg_exp) or bool(self.subject) == bool(self.subject_reg_exp):
            raise ValueError("expected one of issuer and issuerRegExp, and one of subject and subjectRegExp")
        Regex(self.issuer_reg_exp)
        Regex(self.subject_reg_exp)

    def matches(self, signer: Signer) -> bool:
        def fits(value: str, exact: str, pattern: str) -> bool:
            return value == exact if exact else Regex(pattern).search(value)

        return fits(signer.issuer, self.issuer, self.issuer_reg_exp) and any(
            fits(subject, self.subject, self.subject_reg_exp) for subject in signer.subjects
        )


class Keyless(_Part, frozen=True):
    identities: Annotated[tuple[Identity, ...], _SOME]
    url: str = _PUBLIC_FULCIO
    trusted_root: str = ""

    def __post_init__(self) -> None:
        if self.trusted_root:
            decode(self.trusted_root.encode(), dict[str, Any], "keyless.trustedRoot")
        elif self.url.rstrip("/") != _PUBLIC_FULCIO:
            raise ValueError(f"{self.url} is not the public instance: give its trustedRoot")


class TransparencyLog(_Part, frozen=True):
    url: str = _PUBLIC_REKOR


class Static(_Part, frozen=True):
    action: Literal["pass", "fail"]
    message: str = ""


class Attestation(_Part, frozen=True):
    """An attestation that a policy requires.

    ``builder`` is its SLSA builder id; its predicate must contain ``require``.
    """

    predicate_type: str
    name: str = ""
    builder: str = ""
    require: JSONObject | None = None

    def __post_init__(self) -> None:
        predicate_uri(self.predicate_type)


class Authority(_Part, frozen=True):
    """A policy authority. An image passes the policy if it satisfies any one authority."""

    name: str = ""
    key: Key | None = None
    keyless: Keyless | None = None
    static: Static | None = None
    digests: tuple[str, ...] = ()
    ctlog: TransparencyLog | None = None
    attestations: tuple[Attestation, ...] = ()
    signature_format: Literal["", "legacy", "bundle"] = ""

    def __post_init__(self) -> None:
        if sum(map(bool, (self.key, self.keyless, self.static, self.digests))) != 1:
            raise ValueError("expected exactly one of key, keyless, static and digests")
        if self.attestations and not (self.key or self.keyless):
            raise ValueError("attestations need key or keyless")
        if self.ctlog and not (
            self.keyless and (self.keyless.trusted_root or self.ctlog.url.rstrip("/") == _PUBLIC_REKOR)
        ):
            raise ValueError("ctlog is supported only with keyless, for the logs of its trusted root")
        if wrong := [digest for digest in self.digests if not is_digest(digest)]:
            raise ValueError(f"{wrong[0]!r} is not sha256:<64 hex digits>")


class Spec(_Part, frozen=True):
    images: Annotated[tuple[Pattern, ...], _SOME]
    authorities: Annotated[tuple[Authority, ...], _SOME]
    exclude: tuple[Pattern, ...] = ()
    mode: Literal["enforce", "warn"] = "enforce"


@dataclass(frozen=True, slots=True)
class Policy:
    name: str
    spec: Spec

    @classmethod
    def trusting(cls, authority: Authority, name: str = "given") -> Policy:
        """Return a policy that applies ``authority`` to every image."""
        return cls(name, Spec((Pattern("**"),), (authority,)))

    def covers(self, image: Reference) -> bool:
        return any(pattern.matches(image) for pattern in self.spec.images) and not any(
            pattern.matches(image) for pattern in self.spec.exclude
        )

    def names_registry(self, image: Reference) -> bool:
        """Whether a pattern spells out the image's registry, as opposed to matching it with a wildcard."""
        return any(pattern.glob.partition("/")[0].rstrip("*") == image.host for pattern in self.spec.images)

    def needs_digest(self, image: Reference) -> bool:
        """Whether verification needs the tag resolved to a digest."""
        patterns = (*self.spec.images, *self.spec.exclude)
        if any(pattern.names_digest and pattern.matches_repository(image) for pattern in patterns):
            return True
        return self.covers(image) and not all(authority.static for authority in self.spec.authorities)


def parse_policy(document: Any) -> Policy:
    if not isinstance(document, dict) or document.get("kind") != KIND:
        raise InvalidArgumentError(f"expected a document of the kind {KIND}")
    metadata = document.get("metadata")
    name = str(metadata.get("name", "")) if isinstance(metadata, dict) else ""
    try:
        return Policy(name, msgspec.convert(document.get("spec"), Spec))
    except (msgspec.ValidationError, InvalidArgumentError) as problem:
        raise InvalidArgumentError(f"{KIND} {name!r}: {str(problem).replace('`$', '`spec')}") from problem


def load_policies(file: Path) -> list[Policy]:
    """Read a YAML or JSON file of policies, or of lists of them as ``kubectl get`` prints."""
    try:
        documents = [obj for obj in yamlio.load_all(file.read_bytes()) if obj is not None]
        if not documents:
            raise InvalidArgumentError("the file is empty; to have no policy, write `items: []`")  # noqa: TRY301
        lists = (
            document["items"] if isinstance(document, dict) and isinstance(document.get("items"), list) else [document]
            for document in documents
        )
        return [parse_policy(item) for items in lists for item in items]
    except (OSError, yamlio.YAMLError, InvalidArgumentError) as problem:
        raise InvalidArgumentError(f"{file}: {problem}") from problem
