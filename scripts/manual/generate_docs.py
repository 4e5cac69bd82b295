#!/usr/bin/env python3
"""Write what the docs take from the code: whole pages, and the blocks of scripts/manual/doc_blocks inside pages.

Usage: scripts/manual/generate_docs.py [--check] [PAGE...]
With --check nothing is written, and an outdated page is an error. Without a PAGE, all are done.
"""

import sys
import tomllib
from pathlib import Path

from cli_reference import command_line
from doc_blocks import filled
from settings_reference import settings_page

from sextant._cluster.systems import BALANCER, ETCD_MEMBER, LISTENERS_OF_NODE, SYSTEMS

ROOT = Path(__file__).resolve().parents[2]

SYSTEMS_HEAD = """# Systems

<!-- Made by scripts/manual/generate_docs.py from cluster/systems.py; `make docs` regenerates it. -->

`sextant up` starts these, one process each; `--only` and `--without` choose among all but the last three.

```sh
sextant up --detach --without mesh --with registry
```

Each logs to `logs/NAME.log` in the data directory. Other packages can [add systems](extension-points.md#systems).

| Name | What it does | Stands in for | [Main ports](ports-and-security.md#ports) | Needs |
| --- | --- | --- | --- | --- |
"""


def systems() -> str:
    rows = [
        (
            f"`{one.name}`",
            one.summary + (f"; only with `--with {one.name}`" if one.is_optional else ""),
            *(", ".join(map(str, cell)) for cell in (one.stands_for, one.ports, one.after + one.needs)),
        )
        for one in (*SYSTEMS, LISTENERS_OF_NODE, BALANCER, ETCD_MEMBER)
    ]
    return SYSTEMS_HEAD + "".join(f"| {' | '.join(row)} |\n" for row in rows)


def layers_picture() -> str:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    layers = next(one["layers"] for one in contracts if one["name"] == "Layers")
    lines = [
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 968 {len(layers) * 44 + 8}" role="img" '
            f'font-family="sans-serif">'
        ),
        "<title>The layers of Sextant: a package imports only from layers below its own</title>",
    ]
    for row, layer in enumerate(layers):
        names = [name.rpartition(".")[2].lstrip("_") for name in layer.split(" | ")]
        width = 960 // len(names)
        for column, name in enumerate(names):
            x, y = 8 + column * width, 8 + row * 44
            lines += [
                f'<rect x="{x}" y="{y}" width="{width - 8}" height="36" rx="6" fill="#e8f0fb" stroke="#4a6fa5"/>',
                (
                    f'<text x="{x + width // 2 - 4}" y="{y + 23}" text-anchor="middle" font-size="14" '
                    f'font-weight="bold" fill="#1d2f4a">{name}</text>'
                ),
            ]
    return "\n".join([*lines, "</svg>\n"])


WHOLE_PAGES = {
    ROOT / "docs/reference/cli.md": command_line,
    ROOT / "docs/reference/systems.md": systems,
    ROOT / "docs/reference/settings-without-effect.md": settings_page,
    ROOT / "docs/explanation/layers.svg": layers_picture,
}


def main() -> None:
    chosen = [Path(argument).resolve() for argument in sys.argv[1:] if argument != "--check"]
    for page in chosen or sorted({*WHOLE_PAGES, *ROOT.glob("docs/**/*.md")}):
        old = page.read_text()
        try:
            new = WHOLE_PAGES[page]() if page in WHOLE_PAGES else filled(old)
        except ValueError as error:
            sys.exit(f"{page}: {error}")
        if new == old:
            continue
        if "--check" in sys.argv[1:]:
            sys.exit(f"{page} is outdated: run 'make docs'")
        page.write_text(new)


if __name__ == "__main__":
    main()
