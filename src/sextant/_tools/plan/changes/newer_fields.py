"""Fields that the copy's API server knows, but that the source's version of Kubernetes does not have yet."""

from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.versions.emulation import emulation_of
from sextant._shared.kube.kinds.versions.profile import DEFAULT_PROFILE, ApiProfile
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._tools.plan.copy.skew import source_profile
from sextant._tools.plan.model import Snapshot


def newer_fields(snapshot: Snapshot, resource: ResourceType, body: object) -> list[str]:
    """Return the paths of the fields in an object or a merge patch that the source cluster is too old for."""
    built_in = catalog().by_gvr(resource.group, resource.version, resource.plural)
    older = ApiProfile(source_profile(snapshot).version)
    if not built_in or not isinstance(body, dict) or older == DEFAULT_PROFILE:
        return []

    def unknown_to(profile: ApiProfile) -> set[str]:
        paths, _ = emulation_of(profile).schema(built_in.schema).decode(copy(body))
        return set(paths)

    unknown = unknown_to(older)
    return sorted(unknown - unknown_to(DEFAULT_PROFILE)) if unknown else []
