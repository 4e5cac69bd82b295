"""What a Pod says about its resource claims, for the controller, the nodes and the tools."""

from sextant._shared.foundation.formats.jsonio import JSONMapping

EXTENDED_CLAIM_ANNOTATION = "resource.kubernetes.io/extended-resource-claim"
PROTECTION_FINALIZER = "resource.kubernetes.io/delete-protection"
"""The scheduler puts it on the claims that it allocates, and the controller deallocates only those."""


def has_resource_claims(pod: JSONMapping) -> bool:
    """Whether the pod names claims, or the scheduler has made one for its extended resources."""
    return bool(pod["spec"].get("resourceClaims") or claimed_resources(pod))


def claimed_resources(pod: JSONMapping) -> set[str]:
    """Return the pod's extended resources that come from a claim, not from the node's allocatable amounts."""
    claim = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
    return {mapping["resourceName"] for mapping in claim.get("requestMappings") or ()}
