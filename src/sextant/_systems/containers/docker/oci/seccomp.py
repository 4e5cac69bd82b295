"""Docker's format of seccomp profiles: that of OCI, with rules that depend on capabilities and the machine."""

import platform
import re
from collections.abc import Collection
from typing import Any

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.model.decoding import decode

_GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class _Part(msgspec.Struct, rename="camel", omit_defaults=True):
    pass


class _Condition(msgspec.Struct, rename="camel", frozen=True):
    arches: tuple[str, ...] = ()
    caps: tuple[str, ...] = ()
    min_kernel: str = ""


class _Rule(_Part):
    action: str
    name: str = ""
    names: tuple[str, ...] = ()
    errno_ret: int | None = None
    args: tuple[dict[str, Any], ...] = ()
    includes: _Condition = _Condition()
    excludes: _Condition = _Condition()


class _Architecture(_Part):
    architecture: str
    sub_architectures: tuple[str, ...] = ()


class _Profile(_Part):
    default_action: str
    default_errno_ret: int | None = None
    architectures: tuple[str, ...] = ()
    arch_map: list[_Architecture] | None = None
    flags: tuple[str, ...] = ()
    listener_path: str = ""
    listener_metadata: str = ""
    syscalls: list[_Rule] | None = None


def load_profile(text: str, capabilities: Collection[str]) -> JSONObject:
    """Return the OCI profile for a container with ``capabilities`` on this machine."""
    try:
        profile = decode(text.encode(), _Profile)
    except InvalidParameterError as error:
        raise DockerError(f"Decoding seccomp profile failed: {error}") from None
    for entry in profile.arch_map or ():
        if entry.architecture == f"SCMP_ARCH_{platform.machine().upper()}":
            profile.architectures += (entry.architecture, *entry.sub_architectures)
    profile.arch_map = None
    profile.syscalls = [
        _Rule(rule.action, names=(*rule.names, *rule.name.split()), errno_ret=rule.errno_ret, args=rule.args)
        for rule in profile.syscalls or ()
        if all(_evaluate(rule.includes, capabilities)) and not any(_evaluate(rule.excludes, capabilities))
    ]
    return dict(msgspec.to_builtins(profile))


def _evaluate(condition: _Condition, capabilities: Collection[str]) -> list[bool]:
    """Return for each part of a condition whether it holds."""
    results = [name in capabilities for name in condition.caps]
    if condition.arches:
        results.append(_GO_ARCHITECTURES.get(platform.machine(), platform.machine()) in condition.arches)
    if condition.min_kernel:
        results.append(_kernel_version(platform.release()) >= _kernel_version(condition.min_kernel))
    return results


def _kernel_version(text: str) -> list[int]:
    return [int(number) for number in re.findall("[0-9]{1,9}", text)[:2]]
