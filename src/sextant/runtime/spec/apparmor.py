"""AppArmor: the default profile, and the profile that a container asks for."""

from pathlib import Path

from sextant.foundation.jsonio import JSONObject
from sextant.foundation.programs import find_program, output_of
from sextant.runtime.errors import InvalidArgumentError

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
  ptrace (readby,tracedby),
  ptrace (read,trace) peer={DEFAULT_NAME},
  ptrace (read,trace) peer={DEFAULT_NAME}//&unconfined,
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
_ENABLED = Path("/sys/module/apparmor/parameters/enabled")
LOADED = Path("/sys/kernel/security/apparmor/profiles")


def is_enabled() -> bool:
    return _ENABLED.exists() and _ENABLED.read_text().startswith("Y") and LOADED.exists()


async def load_default() -> None:
    """Load the default AppArmor profile; raises ``ProgramError`` if the kernel rejects it."""
    parser = find_program("apparmor_parser") or "apparmor_parser"
    await output_of(parser, "--replace", "--skip-cache", stdin=DEFAULT_PROFILE.encode())


def profile_name(context: JSONObject, *, is_supported: bool, loaded: Path = LOADED) -> str:
    """Return the AppArmor profile for a CRI security context, or "" for none.

    ``is_supported`` says whether the host has AppArmor. ``loaded`` is the kernel's file of loaded profiles;
    requesting a profile that it does not list is an error.
    """
    asked = context.get("apparmor")
    if asked is None:
        older = str(context.get("apparmorProfile") or "")
        kind = {"": "", "runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}.get(older.lower(), "Localhost")
        asked = {"profileType": kind, "localhostRef": older}
    kind = asked.get("profileType", "RuntimeDefault")
    if kind == "Unconfined" or not (kind or is_supported):
        return ""
    if not is_supported:
        raise InvalidArgumentError("apparmor is not supported on this node")
    if kind != "Localhost":
        return "" if context.get("privileged") else DEFAULT_NAME
    name = str(asked.get("localhostRef") or "").removeprefix("localhost/")
    if name not in {line.rpartition(" (")[0] for line in loaded.read_text().splitlines()}:
        raise InvalidArgumentError(f"apparmor profile not found {name}")
    return name
