"""Image names and platforms, as Docker's clients write them."""

import re
from dataclasses import replace
from fnmatch import fnmatchcase

from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.platform import Platform, host_platform, normalize
from sextant._shared.images.oci.reference import Reference, is_tag, parse_reference
from sextant._systems.containers.docker.errors import InvalidParameterError

_SYSTEMS = (
    "aix", "android", "darwin", "dragonfly", "freebsd", "hurd", "illumos", "ios", "js", "nacl", "netbsd", "openbsd",
    "plan9", "solaris", "windows", "zos",
)  # fmt: skip
_ARCHITECTURES = (
    "386", "amd64", "amd64p32", "arm", "armbe", "arm64", "arm64be", "loong64", "mips", "mipsle", "mips64", "mips64le",
    "mips64p32", "mips64p32le", "ppc", "ppc64", "ppc64le", "riscv", "riscv64", "s390", "s390x", "sparc", "sparc64",
    "wasm",
)  # fmt: skip
"""Go's names, by which Docker tells what a platform of one word means."""


def parse_name(text: str) -> Reference:
    try:
        return parse_reference(text)
    except InvalidArgumentError:
        has_capitals = re.search("[A-Z]", repository_of(text))
        reason = f": repository name ({repository_of(text)}) must be lowercase" if has_capitals else ""
        raise InvalidParameterError(f"invalid reference format{reason}") from None


def parse_tag(repository: str, tag: str = "") -> Reference:
    """Read a name that is to be given to an image."""
    reference = parse_name(repository)
    if reference.digest:
        raise InvalidParameterError("cannot import digest reference")
    if tag and not is_tag(tag):
        raise InvalidParameterError("invalid tag format")
    if re.fullmatch("sha256|[0-9a-f]{64}", familiar(reference.repository)):
        raise InvalidParameterError("refusing to create an ambiguous tag using digest algorithm as name")
    return replace(reference, tag=tag or reference.tag)


def familiar(name: str | Reference) -> str:
    """Return a full name without what Docker Hub's names imply."""
    return re.sub(r"^docker\.io/(library/(?!.*/))?", "", str(name))


def repository_of(name: str) -> str:
    return re.sub(r":[^/:]*$", "", name.partition("@")[0])


def short_id(digest: str) -> str:
    return digest.removeprefix("sha256:")[:12]


def matches(pattern: str, name: str) -> bool:
    """Whether a name or its repository matches the filter ``reference``, whose wildcards stop at slashes."""
    patterns = pattern.replace("[^", "[!").split("/")
    candidates = (text.split("/") for text in (name, repository_of(name)))
    return any(
        len(parts) == len(patterns) and all(map(fnmatchcase, parts, patterns, strict=False)) for parts in candidates
    )


def parse_platform(text: str) -> Platform:
    """Read ``OS/ARCHITECTURE[/VARIANT]``, or only a known architecture or operating system."""
    if text.lower() in ("", "linux"):
        return host_platform()
    if text.lower() in _SYSTEMS:
        return normalize(text, host_platform().architecture, "")
    match = re.fullmatch(r"(?:([\w-]+)/)?([\w-]+)(?:/([\w.-]+))?", text)
    if match is None:
        raise InvalidParameterError(f'invalid platform "{text}": cannot parse platform specifier: invalid argument')
    platform = normalize(match[1] or "linux", match[2], match[3] or "")
    if not match[1] and platform.architecture not in _ARCHITECTURES:
        raise InvalidParameterError(f'"{text}": unknown operating system or architecture: invalid argument')
    return platform


def require_host_platform(text: str) -> None:
    wanted, host = parse_platform(text), host_platform()
    if (wanted.os, wanted.architecture) != (host.os, host.architecture):
        raise InvalidParameterError(f'invalid platform "{text}": Sextant keeps images only for this machine\'s, {host}')
