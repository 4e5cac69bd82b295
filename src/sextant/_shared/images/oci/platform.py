"""Platform matching: selecting the manifest for this host from an image index."""

import platform as machine
import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

from sextant._shared.images.errors import ImageError
from sextant._shared.images.oci.manifest import DOCKER_CONFIG, INDEX_TYPES, MANIFEST_TYPES, OCI_CONFIG, Descriptor

MAX_NESTING = 8
"""How many indexes and manifests may lie on the way to an image."""
_ARCHITECTURES = {
    "x86_64": ("amd64", ""),
    "aarch64": ("arm64", "v8"),
    "armv8l": ("arm", "v8"),
    "armv7l": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "i686": ("386", ""),
    "riscv64": ("riscv64", ""),
    "ppc64le": ("ppc64le", ""),
    "s390x": ("s390x", ""),
}
_ALIASES = {"x86_64": "amd64", "x86-64": "amd64", "aarch64": "arm64"}
_WITH_FIXED_VARIANT = {"i386": ("386", ""), "armhf": ("arm", "v7"), "armel": ("arm", "v6")}
_CPU_INFO = Path("/proc/cpuinfo")
_AMD64_LEVELS = (
    "cx16 lahf_lm popcnt pni sse4_1 sse4_2 ssse3",
    "abm avx avx2 bmi1 bmi2 f16c fma movbe xsave",
    "avx512bw avx512cd avx512dq avx512f avx512vl",
)
"""The flags, by Linux's names, that the levels v2, v3 and v4 each add."""
_DEFAULT_VARIANTS = {("amd64", "v1"): "", ("arm64", ""): "v8", ("arm64", "v8.0"): "v8", ("arm", ""): "v7"}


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


def _amd64_level() -> int:
    """Return this processor's level of the x86-64 architecture, from 1 to 4. It is 1 where Linux does not tell."""
    try:
        found = re.search(r"^flags\s*:(.*)", _CPU_INFO.read_text(), re.MULTILINE)
    except OSError:
        return 1
    flags = set(found[1].split()) if found else set()
    return 1 + len(list(takewhile(lambda needed: flags.issuperset(needed.split()), _AMD64_LEVELS)))


def normalize(os: str, architecture: str, variant: str) -> Platform:
    """Return a Platform in one spelling of those that containerd takes as equal.

    The default variant is v8 for arm64, v7 for arm and none for amd64.
    """
    architecture, variant = architecture.lower(), variant.lower()
    architecture, variant = _WITH_FIXED_VARIANT.get(architecture, (_ALIASES.get(architecture, architecture), variant))
    if architecture in ("arm", "arm64") and variant[:1].isdigit():
        variant = f"v{variant}"
    return Platform(os.lower() or "linux", architecture, _DEFAULT_VARIANTS.get((architecture, variant), variant))


def acceptable(host: Platform) -> list[Platform]:
    """Return the platforms that ``host`` can run, best match first."""
    own = normalize(host.os, host.architecture, host.variant)
    if host.architecture == "arm":
        level = int(host.variant.lstrip("v") or "7")
        return [Platform(host.os, "arm", f"v{number}") for number in range(level, 4, -1)]
    if host.architecture == "arm64":
        return [own, *(Platform(host.os, "arm", f"v{number}") for number in range(8, 4, -1))]
    if host.architecture == "amd64":
        levels = (f"v{number}" for number in range(int(own.variant.lstrip("v") or "1"), 0, -1))
        return [*(normalize(host.os, "amd64", level) for level in levels), Platform(host.os, "386")]
    return [own]


def select(manifests: Sequence[Descriptor], host: Platform, foreign: Sequence[Platform] = ()) -> Descriptor:
    """Select the entry of an image index that best matches the ``host`` platform, else a ``foreign`` one.

    The first wins a tie. The last choice is an image or index without a platform, whose own content then decides.
    Attestations and other artifacts are never selected.
    """
    offered: list[tuple[Platform, Descriptor]] = []
    unspecified: list[Descriptor] = []
    for entry in manifests:
        os, architecture, variant = (str(entry.platform.get(key) or "") for key in ("os", "architecture", "variant"))
        if os == "unknown" or entry.annotations.get("vnd.docker.reference.type") == "attestation-manifest":
            continue
        if architecture:
            offered.append((normalize(os, architecture, variant), entry))
        elif len(manifests) == 1 or _may_be_image(entry):
            unspecified.append(entry)
    matches = [entry for wanted in acceptable(host) for platform, entry in offered if platform == wanted]
    others = {(platform.os, platform.architecture) for platform in foreign}
    matches += [entry for platform, entry in offered if (platform.os, platform.architecture) in others]
    choices = matches or unspecified
    if not choices and host.architecture == "amd64":  # a plain image comes first, as it runs on every node
        levels = acceptable(Platform(host.os, "amd64", f"v{_amd64_level()}"))
        choices = [entry for wanted in levels for platform, entry in offered if platform == wanted]
    if choices:
        return choices[0]
    names = ", ".join(str(platform) for platform, _ in offered) or "none"
    message = f"no match for platform {host} in manifest: it has {names}"
    raise ImageError(message)


def _may_be_image(entry: Descriptor) -> bool:
    is_manifest = entry.media_type in (*INDEX_TYPES, *MANIFEST_TYPES)
    return is_manifest and entry.artifact_type in ("", OCI_CONFIG, DOCKER_CONFIG)


def check_config(os: str, architecture: str, variant: str, host: Platform) -> None:
    """Reject an image whose config declares an incompatible platform. An unset platform is accepted."""
    found = normalize(os or host.os, architecture or host.architecture, variant if architecture else host.variant)
    wanted = acceptable(host)
    if found not in wanted and Platform(found.os, found.architecture) != Platform(host.os, host.architecture):
        message = f"image is for {found}, this machine runs {', '.join(map(str, wanted))}"
        raise ImageError(message)
