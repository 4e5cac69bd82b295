"""Image policy admission: a mutating step pins tags to digests, and a validating step verifies the final images."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from sextant._cluster.addons.imagepolicy.definition import POLICIES
from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import CodedError
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.images.policy.model import Policy, parse_policy
from sextant._shared.images.policy.verifier import verify_image
from sextant._shared.images.remote.access import Access, secret_credentials
from sextant._shared.images.remote.cluster_route import offered_route
from sextant._shared.kube.apimachinery.admission import DeniedError, Objects, Review, admission_rule
from sextant._shared.kube.client.egress import stored_egress_policy
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._shared.wire.egress import EgressPolicy

INCLUDE_LABEL = "policy.sigstore.dev/include"
REGISTRY_SECONDS = 10.0
REMEMBERED_SECONDS = 60.0
_IMAGE_ID = re.compile(r"sha256:[0-9a-f]+|[0-9a-f]{12,64}")
_WORKLOADS = ("daemonsets.apps", "deployments.apps", "replicasets.apps", "statefulsets.apps")
_RESOURCES = ("pods", "pods/ephemeralcontainers", "cronjobs.batch", "jobs.batch", *_WORKLOADS)


@dataclass(frozen=True, slots=True)
class _Use:
    """An image reference in a pod spec, with the field that holds it."""

    place: str
    holder: JSONObject
    key: str

    @property
    def text(self) -> str:
        return str(self.holder[self.key])


async def _has_policies(_obj: JSONObject, _namespace: str, objects: Objects) -> bool:
    return bool(await objects.list(POLICIES.group, POLICIES.plural, fresh=True))


async def _is_strict(namespace: str, objects: Objects) -> bool:
    found = await objects.find("", "namespaces", "", namespace)
    return found is not None and (found["metadata"].get("labels") or {}).get(INCLUDE_LABEL) == "true"


async def _is_guarded(obj: JSONObject, namespace: str, objects: Objects) -> bool:
    return await _has_policies(obj, namespace, objects) or await _is_strict(namespace, objects)


@admission_rule(POLICIES.group_resource, name="image-policy-syntax")
def check_policy(review: Review[object]) -> None:
    if review.old is None or review.old.get("spec") != review.object.get("spec"):
        _parsed(review.object)


@admission_rule(*_RESOURCES, name="image-policy-digests", mutating=True, timeout_seconds=30, when=_has_policies)
async def pin_digests(review: Review[object]) -> None:
    """Rewrite each new image tag in the admitted object to a digest, if an image policy needs the digest."""
    policies = await _policies(review)
    for use, image in _new_images(review) if policies else ():
        asking = [policy for policy in policies if not image.digest and policy.needs_digest(image)]
        if not asking:
            continue
        try:
            access = await _access(review, image, policies)
            async with timeout(review.clock, REGISTRY_SECONDS), access.open(image) as repository:
                use.holder[use.key] = f"{use.text}@{(await repository.resolve()).digest}"
        except (CodedError, TimeoutError) as problem:
            _object_to(review, use, problem, asking)


@admission_rule(*_RESOURCES, name="image-policy", timeout_seconds=30, when=_is_guarded)
async def verify_images(review: Review[object]) -> None:
    """Verify the images that an admission request introduces against the ClusterImagePolicies.

    In a namespace that opts in with sigstore's ``include`` label, images that no policy matches are denied too.
    """
    policies = await _policies(review)
    is_strict = await _is_strict(review.namespace, review.objects)
    for use, image in _new_images(review) if policies or is_strict else ():
        passed = _recently_passed(review, policies)
        if (review.namespace, image) in passed:
            continue
        try:
            access = await _access(review, image, policies)
            async with timeout(review.clock, REGISTRY_SECONDS), access.open(image) as repository:
                verdict = await verify_image(image, repository, policies, must_be_covered=is_strict)
        except CodedError as problem:
            raise DeniedError(f"{use.place}: {problem}") from problem
        except TimeoutError as problem:
            _object_to(review, use, problem, [policy for policy in policies if policy.covers(image)])
            continue
        for warning in verdict.warnings:
            review.warn(warning)
        if verdict.passed and not verdict.warnings:
            passed.add((review.namespace, image))


def _object_to(review: Review[object], use: _Use, problem: Exception, policies: list[Policy]) -> None:
    text = f"{use.place}: {use.text} cannot be verified: {str(problem) or 'its registry does not answer'}"
    if not policies or any(policy.spec.mode == "enforce" for policy in policies):
        raise DeniedError(text) from problem
    review.warn(text)


def _recently_passed(review: Review[object], policies: list[Policy]) -> set[tuple[str, Reference]]:
    """Return the cache of recently verified images, which spares replicas a lookup. Any policy change clears it."""
    epoch = (policies, review.clock.monotonic() // REMEMBERED_SECONDS)
    if review.state.get("epoch") != epoch:
        review.state.update(epoch=epoch, passed=set())
    passed: set[tuple[str, Reference]] = review.state["passed"]
    return passed


async def _policies(review: Review[object]) -> list[Policy]:
    return [_parsed(policy) for policy in await review.objects.list(POLICIES.group, POLICIES.plural, fresh=True)]


def _parsed(document: JSONObject) -> Policy:
    try:
        return parse_policy(document)
    except CodedError as problem:
        raise DeniedError(str(problem)) from problem


def _pod_spec(document: JSONObject) -> JSONObject:
    return template_of(document).get("spec") or {}


def _uses(spec: JSONObject) -> Iterator[_Use]:
    for group in ("initContainers", "containers", "ephemeralContainers"):
        yield from (
            _Use(f"container {container.get('name')}", container, "image")
            for container in spec.get(group) or ()
            if container.get("image")
        )
    for volume in spec.get("volumes") or ():
        if (volume.get("image") or {}).get("reference"):
            yield _Use(f"volume {volume.get('name')}", volume["image"], "reference")


def _new_images(review: Review[object]) -> Iterator[tuple[_Use, Reference]]:
    """Yield the images that an admission request introduces, each with the field that holds it.

    Unchanged images are skipped, so that older objects can still be scaled and deleted. A workload owned by a
    controller is skipped too, as it must keep its owner's template; its pods are checked like all others.
    """
    owners = review.object["metadata"].get("ownerReferences") or ()
    if not review.resource.startswith("pods") and any(owner.get("controller") for owner in owners):
        return
    before = {(use.place, use.text) for use in _uses(_pod_spec(review.old or {}))}
    for use in _uses(_pod_spec(review.object)):
        if (use.place, use.text) in before:
            continue
        if _IMAGE_ID.fullmatch(use.text):
            raise DeniedError(f"{use.place}: {use.text} is an image id, which no policy can judge: name its repository")
        try:
            yield use, parse_reference(use.text)
        except CodedError as problem:
            raise DeniedError(f"{use.place}: {problem}") from problem


async def _access(review: Review[object], image: Reference, policies: list[Policy]) -> Access:
    """Return the registry credentials and egress policy for verifying an image.

    The credentials are the pod's pull secrets. The egress policy does not apply to a registry that an image policy
    names.
    """
    spec, find = _pod_spec(review.object), review.objects.find
    account = await find("", "serviceaccounts", review.namespace, spec.get("serviceAccountName") or "default")
    names = spec.get("imagePullSecrets") or (account or {}).get("imagePullSecrets") or ()
    secrets = [await find("", "secrets", review.namespace, name.get("name", "")) for name in names]
    egress = None if any(policy.names_registry(image) for policy in policies) else _egress_policy(review)
    return Access(secret_credentials(secrets), clock=review.clock, egress=egress, cluster_route=offered_route())


def _egress_policy(review: Review[object]) -> EgressPolicy:
    """Return the egress policy that limits which registries admission may contact."""

    async def read(namespace: str, name: str) -> dict[str, str]:
        return dict((await review.objects.find("", "configmaps", namespace, name) or {}).get("data") or {})

    return stored_egress_policy(read)
