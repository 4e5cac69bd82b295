"""``--emulated-version``, ``--feature-gates`` and ``--runtime-config``.

A gate that cannot be obeyed is an error, as is an API entry that kube-apiserver refuses.
An API that cannot be added gets a notice, and its clients get 404.
"""

import os
from pathlib import Path

import click

from sextant._shared.kube.kinds.versions.profile import ApiProfile, UnsupportedVersionError, profile_of
from sextant._tools.cli.kubeapiserver.flags import Flags

_BOOLEANS = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


def read_profile(flags: Flags) -> tuple[ApiProfile, list[str]]:
    """Return the profile that the flags ask for, and notices of what in them is not obeyed."""
    gates = _switches(flags, "feature-gates", bare="")
    apis = _switches(flags, "runtime-config", bare="true")
    profile = ApiProfile(_version(flags), gates, apis)
    if not (gates or apis):
        return profile, []
    from sextant._shared.kube.kinds.versions.emulation import emulation_of
    from sextant._shared.kube.kinds.versions.gates import unmet_gates
    from sextant._shared.kube.kinds.versions.runtime_config import invalid_entries

    if unmet := [*unmet_gates(profile), *invalid_entries(profile)]:
        raise click.ClickException("; ".join(unmet))
    return profile, list(emulation_of(profile).notices)


def is_log_discarded() -> bool:
    """Whether standard error leads nowhere, as under envtest."""
    try:
        return os.path.samestat(os.fstat(2), Path(os.devnull).stat())
    except OSError:  # it is closed
        return True


def _version(flags: Flags) -> str:
    entries = flags.listed("emulated-version") or ("",)
    if len(entries) > 1:
        raise flags.invalid("emulated-version", 'want one version, that of the component "kube"')
    try:
        return profile_of(entries[0].removeprefix("kube=")).version
    except UnsupportedVersionError as error:
        raise flags.invalid("emulated-version", str(error)) from error


def _switches(flags: Flags, flag: str, *, bare: str) -> tuple[tuple[str, bool], ...]:
    """Return a flag's ``name=bool`` entries. ``bare`` is the value of a name alone."""
    switches = []
    for entry in flags.listed(flag):
        name, _, text = entry.removeprefix("kube:").partition("=")
        value = _BOOLEANS.get(text.strip().lower() or bare)
        if value is None:
            raise flags.invalid(flag, f"want NAME=true or NAME=false, not {entry}")
        switches.append((name.strip(), value))
    return tuple(switches)
