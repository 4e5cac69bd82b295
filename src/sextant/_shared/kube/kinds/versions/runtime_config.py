"""``--runtime-config``. Upstream counterpart: MergeAPIResourceConfigs of k8s.io/apiserver.

Resources are named ``group/version/plural``, with an empty group for the core. The most specific entry counts.
"""

from collections.abc import Collection, Iterator

from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._shared.kube.kinds.versions.profile import ApiProfile
from sextant._shared.kube.kinds.versions.removed import removed_resources

_CORE_SPELLINGS = ("v1", "api/v1")
_GROUPS_NOT_SERVED = ("extensions", "internal.apiserver.k8s.io")
"""kube-apiserver knows these too."""
_WILDCARDS = ("api/all", "api/ga", "api/beta", "api/alpha")


def resource_path(resource: Resource) -> str:
    return f"{resource.group}/{resource.version}/{resource.plural}"


def disabled_resources(profile: ApiProfile) -> set[str]:
    entries = {_canonical(key): value for key, value in profile.runtime_config}
    return {
        resource_path(resource)
        for resource in _resources(profile)
        if not next((entries[key] for key in _keys(resource) if key in entries), True)
    }


def invalid_entries(profile: ApiProfile) -> Iterator[str]:
    """Describe the entries with which kube-apiserver refuses to start."""
    entries = dict(profile.runtime_config)
    if entries == {"api/all": False}:
        yield "--runtime-config api/all=false alone leaves no API: enable some too"
    groups = {resource.group for resource in _resources(profile)}.union(_GROUPS_NOT_SERVED)
    for key in entries:
        if key in (*_WILDCARDS, "api/legacy"):
            continue
        group, slash, _ = _canonical(key).partition("/")
        if not slash:
            yield f"--runtime-config {key}: invalid key, want GROUP/VERSION or GROUP/VERSION/RESOURCE"
        elif group not in groups:
            yield f"--runtime-config {key}: unknown api group {group}"


def unmet_entries(profile: ApiProfile, absent: Collection[str]) -> Iterator[str]:
    """Describe the entries that cannot be obeyed. ``absent`` are the resources that no entry brings back."""
    rows = _resources(profile)
    available = {key for resource in rows if resource_path(resource) not in absent for key in _keys(resource)}
    groups = {resource.group for resource in rows}
    for key, is_enabled in dict(profile.runtime_config).items():
        entry = f"--runtime-config {key}={str(is_enabled).lower()}"
        group, _, rest = _canonical(key).partition("/")
        if key in _WILDCARDS:
            if is_enabled and key != "api/ga":
                yield f"{entry} adds nothing: Kubernetes' optional alpha and beta APIs are not implemented"
        elif _canonical(key) in available:
            continue
        elif is_enabled:
            yield f"{entry} has no effect: Sextant does not have this API in Kubernetes {profile.version}"
        elif group not in groups or not ("alpha" in rest or "beta" in rest):
            yield f"{entry} has no effect: there is no such API here"


def _resources(profile: ApiProfile) -> tuple[Resource, ...]:
    return *catalog().resources(), *removed_resources(profile.version)


def _keys(resource: Resource) -> tuple[str, ...]:
    """Return the keys that apply to a resource, the most specific first."""
    stage = "beta" if "beta" in resource.version else "ga"
    return resource_path(resource), f"{resource.group}/{resource.version}", f"api/{stage}", "api/all"


def _canonical(key: str) -> str:
    """Return a key with the core group spelled as the empty group."""
    for spelling in _CORE_SPELLINGS:
        if key == spelling or key.startswith(f"{spelling}/"):
            return "/v1" + key.removeprefix(spelling)
    return key
