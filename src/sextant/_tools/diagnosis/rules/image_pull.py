"""A container's image cannot be pulled."""

import re
from collections.abc import Iterator

from sextant._shared.images.errors import LOGIN_SENT
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    Container,
    container_events,
    pod_finding,
    pull_secrets,
    status_of,
    troubled_containers,
)
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import closest, near_misses, shorten

_WAITING = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError")
_ABSENT = ("does not exist in the registry", "Correct the name or tag, or push the image.")
_UNREACHABLE = (
    "cannot be pulled: the node cannot reach the registry",
    "Check the image's name, and the node's DNS, proxy and firewall.",
)
_LOGIN_DENIED = "cannot be pulled: the registry denies access in spite of a login, or has no such repository"
_DENIED = "cannot be pulled: the registry denies access, or has no such repository"
# The first match counts. A kubelet joins the errors of all its logins and of a last, anonymous attempt, and a failed
# request for a token says "failed to authorize". So a denial is the cause only if nothing more definite is said.
_FAILURES = (
    ("InvalidImageName", "is not a valid image name", "Correct it: lower case, no scheme, no unexpanded variable."),
    ("ErrImageNeverPull", "is not on the node, and imagePullPolicy is Never", "Correct the name, or load the image."),
    (
        r"registry sextant\.local does not answer",
        "cannot be pulled: no registry serves the images of sextant.local",
        "Correct the name, or put the image on the pod's node: run 'sextant dev' again, or 'sextant image load'.",
    ),
    (
        "toomanyrequests|rate limit|Too Many Requests",
        "is refused by the registry's rate limit",
        "Add an imagePullSecret, or use a mirror.",
    ),
    (
        "no match for platform|no matching manifest",
        "is not built for the node's platform",
        "Build it for that platform.",
    ),
    (
        "x509|certificate|HTTP response to HTTPS",
        "cannot be pulled: TLS to the registry fails",
        "Make the node trust the registry.",
    ),
    ("code = NotFound|manifest.unknown", *_ABSENT),
    ("dial tcp|i/o timeout|handshake timeout|deadline exceeded", *_UNREACHABLE),
    (
        LOGIN_SENT,
        _LOGIN_DENIED,
        "Check the repository's name, and the password and rights of the login that the message names.",
    ),
    (
        "unauthorized|denied|authoriz|authenticat|forbidden|credentials",
        _DENIED,
        "Check the repository's name, and give the pod an imagePullSecret for this registry.",
    ),
    ("no such host|name resolution|not known|refused|timeout|timed out|unreachable|cannot connect", *_UNREACHABLE),
    ("not ?found|name.unknown", *_ABSENT),
    ("", "cannot be pulled", "Check the image's name and tag, and the registry."),
)


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container in snapshot.derived(troubled_containers):
        reason = container.waiting.get("reason")
        image = container.spec.get("image", "")
        if reason not in _WAITING:
            continue
        events = [event.get("message", "") for event in container_events(snapshot, container, "Failed")]
        message = next(
            (text for text in reversed(events) if "pull image" in text), container.waiting.get("message", "")
        )
        report = f"{reason}: {message}"
        words = _without_names(report, container)
        state, step = next(entry[1:] for entry in _FAILURES if re.search(entry[0], words, re.IGNORECASE))
        is_denied = state in (_DENIED, _LOGIN_DENIED)
        evidence = [Evidence("status", shorten(report, 500), ObjectRef.of(container.pod), container.name)]
        cause = f"image {image} {state}"
        present = snapshot.derived(_present_images)
        if image in present and container.spec.get("imagePullPolicy") == "Always":
            cause += "; it is on a node, but imagePullPolicy is Always"
            step = "Set imagePullPolicy: IfNotPresent, or push the image."
        elif reason.endswith(("Pull", "BackOff")) and (secret := _missing_secret(snapshot, container)):
            cause += f"; its imagePullSecret {secret.name} does not exist"
            create = f"the Secret {secret.name} in namespace {secret.namespace}."
            step = f"Create {create}" if is_denied else f"{step} If the registry needs a login, create {create}"
            evidence += near_misses(snapshot, secret)
        elif is_denied and (unusable := _unusable_secret(snapshot, container)):
            cause += f"; its imagePullSecret {unusable} has no registry credentials, as its type is wrong"
            step = "Recreate the Secret with: kubectl create secret docker-registry"
        elif similar := closest(image, (known for known in present if known[:4] == image[:4])):
            evidence.append(Evidence("status", f"a similar image is present: {similar}"))
        yield pod_finding(snapshot, container.pod, cause, step, evidence)


def _without_names(report: str, container: Container) -> str:
    """Return a pull error without its URLs and image names, which may contain words such as "certificate"."""
    repository = rf"(?:(?<=repository )|(?<=for )){re.escape(container.image_name)}(?![\w-])"
    words = re.sub(repository, "", report).split()
    image = container.spec.get("image", "")
    return " ".join(word for word in words if word == "i/o" or ("/" not in word and word.strip('":') != image))


def _present_images(snapshot: Snapshot) -> dict[str, None]:
    images = (image for node in snapshot.all("Node") for image in status_of(node).get("images") or ())
    names = (name for image in images for name in image.get("names") or () if "@" not in name)
    return dict.fromkeys(name.removeprefix("docker.io/").removeprefix("library/") for name in names)


def _unusable_secret(snapshot: Snapshot, container: Container) -> str:
    secrets = filter(None, map(snapshot.find, pull_secrets(container.pod)))
    unusable = (one for one in secrets if "type" in one and not one["type"].startswith("kubernetes.io/docker"))
    return next(map(meta.name, unusable), "")


def _missing_secret(snapshot: Snapshot, container: Container) -> ObjectRef | None:
    is_reported = bool(snapshot.events(container.pod, "FailedToRetrieveImagePullSecret"))
    is_known = is_reported or snapshot.has_read("Secret", meta.namespace(container.pod))
    return next((ref for ref in pull_secrets(container.pod) if is_known and not snapshot.find(ref)), None)
