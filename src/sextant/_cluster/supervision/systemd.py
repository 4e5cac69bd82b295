"""The systemd unit that starts a cluster at boot: a system unit for root, a user unit for anyone else."""

import os
import re
import sys
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.new_directory import EXPECTED_VARIABLE
from sextant._cluster.stores import other_disks
from sextant._cluster.supervision.supervisor import WATCHDOG_SECONDS
from sextant._shared.foundation.errors import SextantError

HEADER = "# Written by 'sextant service install'. Put changes into a drop-in: systemctl edit.\n"
# systemd also runs ExecStop after the supervisor has crashed, without $MAINPID: pods must outlive that.
_UNLESS_CRASHED = ("/bin/sh", "-c", 'test -z "$MAINPID" || exec "$0" "$@"')
_SELINUX_ENFORCE = Path("/sys/fs/selinux/enforce")
_USER_CONTENT = re.compile(r":(\w*home_\w*t|user_tmp_t)\b")
"""The SELinux types of users' files, such as ``admin_home_t`` and ``data_home_t``."""
_UNIT = """\
[Unit]
Description=Sextant cluster
After=network.target time-set.target
RequiresMountsFor={disks}
StartLimitIntervalSec=0

[Service]
Type=notify
Environment={expected}
ExecStart={up}
ExecStop={down}
Restart=on-failure
RestartSec=5
WatchdogSec={watchdog:.0f}
TimeoutStartSec=infinity
TimeoutStopSec=300
KillMode=process
OOMPolicy=continue
TasksMax=infinity
{privileged}
[Install]
WantedBy={target}
"""


def unit_path(name: str, *, is_user: bool) -> Path:
    config = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    return (config / "systemd/user" if is_user else Path("/etc/systemd/system")) / f"{name}.service"


def unit_text(layout: Layout, *, is_user: bool) -> str:
    """Return the text of the systemd unit for the cluster: a user unit if ``is_user``, else a system unit.

    It runs ``up`` without flags, so the cluster starts as it did the last time.

    Raises:
        SextantError: a path has characters that a unit file cannot hold.

    """
    own, data = (sys.executable, "-P", "-m", "sextant"), ("--data-dir", str(layout.root))
    return HEADER + _UNIT.format(
        disks=" ".join(_quoted(str(path)) for path in (layout.root, *other_disks(layout))),
        expected=_quoted(f"{EXPECTED_VARIABLE}={layout.root}"),
        up=_command(*own, "up", *data),
        down=_command(*_UNLESS_CRASHED, *own, "down", *data),
        watchdog=WATCHDOG_SECONDS,
        privileged="" if is_user else "OOMScoreAdjust=-999\nLimitNOFILE=1048576\n",
        target="default.target" if is_user else "multi-user.target",
    )


def require_startable() -> None:
    """Raise if SELinux forbids a system unit to start this Python: the unit would loop with status 203."""
    if not _SELINUX_ENFORCE.exists() or _SELINUX_ENFORCE.read_text().strip() != "1":
        return
    for path in (sys.executable, os.path.realpath(sys.executable)):  # a virtual environment's link, and its target
        label = os.getxattr(path, "security.selinux", follow_symlinks=False).decode()
        if match := _USER_CONTENT.search(label):
            raise SextantError(
                f"SELinux does not let systemd start {path}, which has the type {match[1]}: install Sextant and its "
                "Python outside home folders, as in an environment from 'python3.14 -m venv /opt/sextant'"
            )


def _command(*words: str) -> str:
    return " ".join(_quoted(word).replace("$", "$$") for word in words)


def _quoted(word: str) -> str:
    """Quote a word as in systemd.syntax(7), and escape the specifier character ``%``."""
    if not word.isprintable():
        raise SextantError(f"{word!r} cannot stand in a systemd unit: choose a path without control characters")
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"' if escaped != word or {" ", "'", ";"} & set(word) else word
