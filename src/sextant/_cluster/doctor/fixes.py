"""Remedies that outlast a reboot, as shell commands for root. What the user is shown is exactly what runs."""

import hashlib
import os
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.platform.packages import install_commands
from sextant._shared.foundation.platform.processes import is_root
from sextant._shared.foundation.programs import find_program, search_path
from sextant._shared.foundation.reporting import CommandError

ROOT = Path("/")
_HEADER = "# Written by sextant doctor --fix."
_APPARMOR_SWITCH = "kernel.apparmor_restrict_unprivileged_userns"
_SWITCHES = {
    "kernel.unprivileged_userns_clone": ("0", "1"),
    "user.max_user_namespaces": ("0", "15000"),
    _APPARMOR_SWITCH: ("1", "0"),
}
"""The sysctls that govern user namespaces, with the value that forbids them and one that allows them."""
_LITERAL_PATH = re.compile(r"[\w/.+ -]+")
"""A path in which AppArmor sees neither a pattern nor a variable."""


@dataclass(frozen=True, slots=True)
class Fix:
    """A change to the machine. ``cost`` is what it means for other programs."""

    title: str
    commands: tuple[str, ...]
    cost: str = ""

    def apply(self) -> bool:
        """Run the commands as root, on the user's terminal. Return whether all succeeded."""
        command = ["/bin/sh", "-ec", "\n".join(["umask 022", *self.commands])]
        if not is_root():
            if not (sudo := find_program("sudo")):
                raise CommandError("sudo is not installed: run the commands above as root")
            command.insert(0, sudo)
        environment = os.environ | {"PATH": search_path()}
        return subprocess.run(command, env=environment, check=False).returncode == 0  # noqa: S603 - approved commands


def install(*packages: str) -> Fix | None:
    commands = install_commands(*packages)
    return Fix(f"Install {', '.join(packages)}", commands) if packages and commands else None


def load_bridge_netfilter() -> Fix:
    return Fix(
        "Load br_netfilter, now and at every boot",
        ("modprobe br_netfilter", *write_file(ROOT / "etc/modules-load.d/sextant.conf", "br_netfilter")),
        "the firewall then also filters the machine's other bridges, which can cut off bridged virtual machines",
    )


def open_tun_device() -> Fix | None:
    if not (device := ROOT / "dev/net/tun").exists():
        return None
    rule = write_file(ROOT / "etc/udev/rules.d/90-sextant.rules", 'KERNEL=="tun", MODE="0666"')
    return Fix("Let every user open /dev/net/tun", (shlex.join(["chmod", "666", str(device)]), *rule))


def allow_user_namespaces() -> Fix | None:
    """Return the narrowest change that allows user namespaces, or None if no setting of the kernel forbids them."""
    settings = {name: allowing for name, (forbidding, allowing) in _SWITCHES.items() if _sysctl(name) == forbidding}
    python = os.path.realpath(sys.executable)
    commands: list[str] = []
    if _APPARMOR_SWITCH in settings and find_program("apparmor_parser") and _LITERAL_PATH.fullmatch(python):
        del settings[_APPARMOR_SWITCH]
        commands += _apparmor_profile(python)
    for name, value in settings.items():
        file = ROOT / f"etc/sysctl.d/99-sextant-{name}.conf"
        commands += [*write_file(file, f"{name} = {value}"), shlex.join(["sysctl", "-p", str(file)])]
    if not commands:
        return None
    programs = "every program" if settings else f"every program that {python} runs"
    cost = f"{programs} may then make user namespaces, which expose more of the kernel to ordinary users"
    return Fix("Allow user namespaces", tuple(commands), cost)


def _apparmor_profile(program: str) -> tuple[str, ...]:
    """Return the commands that give a program the kind of profile that Ubuntu has for Podman."""
    name = f"sextant-userns-{hashlib.sha256(program.encode()).hexdigest()[:8]}"
    file = ROOT / "etc/apparmor.d" / name
    profile = f'profile {name} "{program}" flags=(unconfined) {{ userns, }}'
    return *write_file(file, "abi <abi/4.0>,", profile), shlex.join(["apparmor_parser", "--replace", str(file)])


def _sysctl(name: str) -> str | None:
    file = ROOT / "proc/sys" / name.replace(".", "/")
    return file.read_text().strip() if file.exists() else None


def write_file(file: Path, *lines: str) -> tuple[str, ...]:
    """Return the commands that write a file."""
    write = shlex.join(["printf", r"%s\n", _HEADER, *lines]) + f" >{shlex.quote(str(file))}"
    return (write,) if file.parent.is_dir() else (shlex.join(["mkdir", "-p", str(file.parent)]), write)
