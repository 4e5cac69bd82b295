"""AppArmor: the default profile, and the profile that a container asks for."""

from functools import partial
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import ProgramError, find_program, output_of
from sextant._systems.containers.runtime.errors import InvalidArgumentError

DEFAULT_NAME = "sextant-default"
DEFAULT_PROFILE = f"""
profile {DEFAULT_NAME} flags=(attach_disconnected,mediate_deleted) {{
  capability,
  file,
  network,
  deny network alg,
  deny network vsock,
  unix,
  umount,
  deny mount,
  signal (receive),
  signal (send) peer={DEFAULT_NAME},
  signal (send) peer={DEFAULT_NAME}//&unconfined,
  signal (send) peer=crun//&{DEFAULT_NAME},
  signal (send) peer=runc//&{DEFAULT_NAME},
  ptrace (readby,tracedby),
  ptrace (read,trace) peer={DEFAULT_NAME},
  ptrace (read,trace) peer={DEFAULT_NAME}//&unconfined,
  ptrace (read,trace) peer=crun//&{DEFAULT_NAME},
  ptrace (read,trace) peer=runc//&{DEFAULT_NAME},
  deny /proc/* w,
  deny /proc/{{[^0-9s/],s[^y/]}}*/** w,
  deny /proc/{{kcore,kmem,mem,sysrq-trigger}} rwklx,
  deny /proc/sys/[^k]*/** w,
  deny /proc/sys/kernel/{{[^s],s[^h]}}** w,
  deny /sys/[^f]*/** wklx,
  deny /sys/fs/{{[^c],c[^g]}}*/** wklx,
  deny /sys/{{firmware,kernel/security,devices/virtual/powercap}}/** rwklx,
}}
"""
"""Under ``noNewPrivileges``, a container's profile is stacked on the OCI runtime's own.

The kernel lists the profiles of a stack in alphabetical order, and a rule matches only that order.
"""
BUILDER_NAME = "sextant-builder"
BUILDER_PROFILE = DEFAULT_PROFILE.replace(DEFAULT_NAME, BUILDER_NAME).replace(
    "deny mount,", "mount,\n  pivot_root,\n  userns,"
)
"""For image builders. Without ``SYS_ADMIN``, the kernel lets them mount only in a user namespace of their own."""
_ENABLED = Path("/sys/module/apparmor/parameters/enabled")
LOADED = Path("/sys/kernel/security/apparmor/profiles")


def is_enabled() -> bool:
    return _ENABLED.exists() and _ENABLED.read_text().startswith("Y") and LOADED.exists()


def is_loaded(name: str, loaded: Path = LOADED) -> bool:
    return name in {line.rpartition(" (")[0] for line in loaded.read_text().splitlines()}


async def load_default() -> None:
    """Load the default AppArmor profile and the builders'; raises ``ProgramError`` if the kernel rejects them."""
    parser = find_program("apparmor_parser") or "apparmor_parser"
    load = partial(output_of, parser, "--replace", "--skip-cache")
    await load(stdin=DEFAULT_PROFILE.encode())
    try:
        await load(stdin=BUILDER_PROFILE.encode())
    except ProgramError:  # before version 4, AppArmor neither knows that rule nor needs it
        await load(stdin=BUILDER_PROFILE.replace("userns,", "").encode())


def profile_name(context: JSONObject, *, is_supported: bool, loaded: Path = LOADED) -> str:
    """Return the AppArmor profile for a CRI security context, or "" for none.

    ``is_supported`` says whether the host has AppArmor. ``loaded`` is the kernel's file of loaded profiles;
    requesting a profile that it does not list is an error. The builders' only relaxes the default one, so a host
    without AppArmor accepts it too.
    """
    asked = context.get("apparmor")
    if asked is None:
        older = str(context.get("apparmorProfile") or "")
        kind = {"": "", "runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}.get(older.lower(), "Localhost")
        asked = {"profileType": kind, "localhostRef": older}
    kind = asked.get("profileType", "RuntimeDefault")
    name = str(asked.get("localhostRef") or "").removeprefix("localhost/")
    is_optional = not kind or (kind, name) == ("Localhost", BUILDER_NAME)
    if kind == "Unconfined" or (is_optional and not is_supported):
        return ""
    if not is_supported:
        raise InvalidArgumentError("apparmor is not supported on this node")
    if kind != "Localhost":
        return "" if context.get("privileged") else DEFAULT_NAME
    if not is_loaded(name, loaded):
        raise InvalidArgumentError(f"apparmor profile not found {name}")
    return name
