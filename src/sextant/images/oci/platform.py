"""Platform matching: selecting the manifest for this host from an image index."""

import platform as machine
from collections.abc import Sequence
from dataclasses import dataclass

from sextant.images.errors import ImageError
from sextant.images.oci.manifest import Descriptor

_ARCHITECTURES = {
    "x86_64": ("amd64", ""),
    "aarch64": ("arm64", "v8"),
    "armv7l": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "i686": ("386", ""),
    "riscv64": ("riscv64", ""),
    "ppc64le": ("ppc64le", ""),
    "s390x": ("s390x", ""),
}


@dataclass(frozen=True, slots=True)
class Platform:
    """An OCI platform: operating system, architecture and variant."""

    os: str
    architecture: str
    variant: str = ""

    def __str__(self) -> str:
        return "/".join(part for part in (self.os, self.architecture, self.variant) if part)


def host_platform() -> Platform:
    name = machine.machine()
    architecture, variant = _ARCHITECTURES.get(name, (name, ""))
    return Platform("linux", architecture, variant)


def normalize(os: str, architecture: str, variant: str) -> Platform:
    """Return a normalised Platform, with the default variant filled in: v8 for arm64, v7 for arm."""
    if architecture == "arm64" and variant in ("", "8"):
        variant = "v8"
    if architecture == "arm" and not variant:
        variant = "v7"
    return Platform(os, architecture, variant)


def acceptable(host: Platform) -> list[Platform]:
    """Return the platforms that ``host`` can run, best match first."""
    own = normalize(host.os, host.architecture, host.variant)
    if host.architecture == "arm":
        level = int(host.variant.lstrip("v") or "7")
        return [Platform(host.os, "arm", f"v{number}") for number in range(level, 4, -1)]
    if host.architecture == "arm64":
        return [own, *(Platform(host.os, "arm", f"v{number}") for number in range(8, 4, -1))]
    return [own, Platform(host.os, "386")] if host.architecture == "amd64" else [own]


def select(manifests: Sequence[Descriptor], host: Platform) -> Descriptor:
    """Select the manifest of an image index that best matches the ``host`` platform.

    The first wins a tie; attestation manifests (unknown/unknown) are never selected.
    """
    offered: list[tuple[Platform, Descriptor]] = []
    for entry in manifests:
        at = entry.platform
        if at and at.get("os") != "unknown":
            found = normalize(str(at.get("os", "")), str(at.get("architecture", "")), str(at.get("variant", "")))
            offered.append((found, entry))
    for wanted in acceptable(host):
        for found, entry in offered:
            if found == wanted:
                return entry
    if not offered and len(manifests) == 1:
        return manifests[0]  # an index without platforms: the image's own config is checked instead
    names = ", ".join(str(found) for found, _ in offered) or "none"
    message = f"no match for platform {host} in manifest: it has {names}"
    raise ImageError(message)


def check_config(os: str, architecture: str, variant: str, host: Platform) -> None:
    """Reject an image whose config declares an incompatible platform. An unset platform is accepted."""
    found = normalize(os or host.os, architecture or host.architecture, variant if architecture else host.variant)
    wanted = acceptable(host)
    if found not in wanted and Platform(found.os, found.architecture) != Platform(host.os, host.architecture):
        message = f"image is for {found}, this machine runs {', '.join(map(str, wanted))}"
        raise ImageError(message)
