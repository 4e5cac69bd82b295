"""Commands that add packages to Sextant's environment, for the tool that installed it: pip, uv or pipx."""

import sys
import tomllib
from collections.abc import Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from sextant._shared.foundation.platform.launchers import shell_line


def install_command(requirements: Sequence[str], editable: str = "") -> str:
    """Return the shell command that installs ``requirements``, and the project ``editable`` in editable mode."""
    prefix = Path(sys.prefix)
    if (receipt := prefix / "uv-receipt.toml").exists():
        return shell_line(_uv_tool_command(receipt, requirements, editable))
    if (prefix / "pipx_metadata.json").exists():
        return shell_line(
            ["pipx", "inject", prefix.name, *requirements, *(["--editable", editable] if editable else [])]
        )
    if find_spec("pip") is not None:
        program = [sys.executable, "-m", "pip", "install"]
    elif _is_made_by_uv(prefix):
        program = ["uv", "pip", "install", "--python", sys.executable]
    else:
        program = ["python3", "-m", "pip", "--python", sys.executable, "install"]
    return shell_line([*program, *requirements, *(["-e", editable] if editable else [])])


def module_command(module: str, *arguments: str) -> str:
    """Return the shell command that runs a module of Sextant's environment, whose scripts need not be on PATH."""
    return shell_line([sys.executable, "-m", module, *arguments])


def _is_made_by_uv(prefix: Path) -> bool:
    settings = prefix / "pyvenv.cfg"
    return settings.exists() and b"\nuv = " in settings.read_bytes()


def _uv_tool_command(receipt: Path, requirements: Sequence[str], editable: str) -> list[str]:
    """Repeat what the tool was installed with, since ``uv tool install`` removes all that it is not told."""
    tool = tomllib.loads(receipt.read_text(encoding="utf-8"))["tool"]
    words = ["uv", "tool", "install", *(["--python", tool["python"]] if "python" in tool else [])]
    own, *others = tool["requirements"]
    words += [*(["--editable"] if "editable" in own else []), _requirement(own)]
    for entry in others:
        words += ["--with-editable" if "editable" in entry else "--with", _requirement(entry)]
    for requirement in requirements:
        words += ["--with", requirement]
    return [*words, *(["--with-editable", editable] if editable else [])]


def _requirement(entry: Mapping[str, Any]) -> str:
    """Turn an entry of uv's receipt back into a requirement."""
    name: str = entry["name"] + (f"[{','.join(entry['extras'])}]" if entry.get("extras") else "")
    if "git" in entry:
        url, _, query = entry["git"].partition("#")[0].partition("?")
        revisions = [f"@{value}" for key, value in parse_qsl(query) if key in ("rev", "tag", "branch")]
        return f"{name} @ git+{url}{''.join(revisions)}"
    for key in ("directory", "editable", "path"):
        if key in entry:
            return f"{name} @ {Path(entry[key]).absolute().as_uri()}"
    return f"{name} @ {entry['url']}" if "url" in entry else f"{name}{entry.get('specifier', '')}"
