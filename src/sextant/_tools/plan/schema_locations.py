"""The folders and addresses of ``--schema-location``, which have the layouts of kubeconform's flag of that name."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import orjson

from sextant._shared.foundation.files import presence
from sextant._tools.plan.custom.schemas import FoundSchema, structural
from sextant._tools.plan.gitops.downloads import Downloads, FetchError, location
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.tools import UnavailableError

_VARIABLE = re.compile(r"\{\{\s*\.(\w+)\s*\}\}")
_VARIABLES = (
    "Group",
    "ResourceKind",
    "ResourceAPIVersion",
    "KindSuffix",
    "NormalizedKubernetesVersion",
    "StrictSuffix",
)
_LAYOUTS = (
    "{{.Group}}/{{.ResourceKind}}_{{.ResourceAPIVersion}}.json",
    "{{.NormalizedKubernetesVersion}}-standalone{{.StrictSuffix}}/{{.ResourceKind}}{{.KindSuffix}}.json",
)
"""What follows a location that is no template: the layout of the CRDs catalog, and kubeconform's own."""
_NAME = re.compile(r"[a-z\d]+([.-][a-z\d]+)*")


class SchemaLocations:
    """Looks a kind's schema up in the given locations, in their order.

    Raises PlanError for one that cannot be right.
    """

    def __init__(self, locations: Sequence[str]) -> None:
        self.are_given = bool(locations)
        self._templates = [template for one in locations if one != "default" for template in _templates(one)]

    async def find(self, api_version: str, kind: str, kubernetes_version: str) -> FoundSchema | None:
        """Return the first schema of a kind. Raises UnavailableError if a location fails and no other has it."""
        failure = None
        for place in dict.fromkeys(self._places(api_version, kind.lower(), kubernetes_version)):
            try:
                if (data := await _read(place)) is not None:
                    return _parsed(data, location(place) if "://" in place else place)
            except UnavailableError as error:
                failure = failure or error
        if failure:
            raise failure
        return None

    def _places(self, api_version: str, kind: str, kubernetes_version: str) -> Iterator[str]:
        api_group, _, version = api_version.partition("/")
        if not all(map(_NAME.fullmatch, (api_group, version, kind))):  # a commit must not choose the path
            return
        values = {
            "Group": api_group,
            "ResourceKind": kind,
            "ResourceAPIVersion": version,
            "KindSuffix": f"-{api_group.partition('.')[0]}-{version}",
        }
        for template in self._templates:
            for release in (*re.findall(r"^v\d+\.\d+\.\d+", kubernetes_version), "master"):
                for suffix in ("-strict", ""):
                    yield _filled(template, values | {"NormalizedKubernetesVersion": release, "StrictSuffix": suffix})


def _filled(template: str, values: dict[str, str]) -> str:
    return _VARIABLE.sub(lambda match: values[match[1]], template)


def _templates(given: str) -> list[str]:
    rest = _VARIABLE.sub(lambda match: "x" if match[1] in _VARIABLES else match[0], given)
    if "{{" in rest:
        raise PlanError(f"--schema-location: a template may only use .{', .'.join(_VARIABLES)}")
    if "://" in given and not re.match(r"https?://[^/@{]+(/|$)", given):
        raise PlanError("--schema-location: an address must be http or https, with a fixed host and without a login")
    fixed = Path(given.partition("{{")[0].rpartition("/")[0] if "{{" in given else given)
    if "://" not in given and not (given and fixed.exists()):
        raise PlanError(f"--schema-location: {fixed if given else 'an empty path'} does not exist")
    return [given] if given.endswith("json") else [f"{given.rstrip('/')}/{layout}" for layout in _LAYOUTS]


async def _read(place: str) -> bytes | None:
    """Return the content of a file or address, or None if there is none."""
    if "://" not in place:
        return _read_file(Path(place))
    downloads = Downloads({place: place})  # the user has named it, so it is trusted as a mirror is
    try:
        return (await downloads.get(place)).body
    except FetchError as error:
        if error.status == 404:
            return None
        raise UnavailableError(f"cannot fetch {location(place)}: {error.reason}") from error
    finally:
        await downloads.close()


def _read_file(path: Path) -> bytes | None:
    try:
        return path.read_bytes() if presence.is_file(path) else None
    except OSError as error:
        raise UnavailableError(f"cannot read {path}: {error.strerror}") from error


def _parsed(data: bytes, origin: str) -> FoundSchema:
    try:
        schema = orjson.loads(data)
    except orjson.JSONDecodeError:
        schema = None
    if not isinstance(schema, dict) or not isinstance(schema.get("properties"), dict):
        raise UnavailableError(f"{origin} is not the JSON schema of an object")
    return FoundSchema(structural(schema), origin)
