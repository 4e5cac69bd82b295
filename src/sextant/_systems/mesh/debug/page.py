"""The mesh's web page: the service graph, services, proxies, analysis findings and request explanations."""

from collections.abc import Iterable, Mapping, Sequence
from html import escape
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.debug.dumps import SERVICES
from sextant._systems.mesh.debug.explain import Step

MAX_ROWS: Final = 500
MAX_EDGES: Final = 60
_COLUMN, _ROW, _BOX = 290, 64, 170
_MOODS: Final = {"SYNCED": "good", "STALE": "warn", "Warning": "warn", "ERROR": "bad", "Error": "bad"}


def _table(columns: Sequence[str], rows: Sequence[Iterable[object]], empty: str) -> str:
    if not rows:
        return f"<p>{empty}</p>"
    head = "".join(f'<th scope="col">{name}</th>' for name in columns)
    cells = (
        "".join(f'<td class="{_MOODS.get(str(cell), "")}">{escape(str(cell))}</td>' for cell in row)
        for row in rows[:MAX_ROWS]
    )
    more = f"<p>and {len(rows) - MAX_ROWS} more</p>" if len(rows) > MAX_ROWS else ""
    return f"<table><tr>{head}</tr>{''.join(f'<tr>{row}</tr>' for row in cells)}</table>{more}"


def _places(edges: Sequence[JSONMapping]) -> dict[str, tuple[int, int]]:
    """Lay out the service graph with callers left of their callees, breaking cycles at their least used edge."""
    left = {name for edge in edges for name in (edge["source"], edge["destination"])}
    places: dict[str, tuple[int, int]] = {}
    column = 0
    while left:
        inner = [
            edge
            for edge in edges
            if edge["source"] != edge["destination"] and {edge["source"], edge["destination"]} <= left
        ]
        callers = {edge["source"] for edge in inner}
        circling = sorted((edge["requests"], edge["destination"]) for edge in inner if edge["destination"] in callers)
        uncalled = left - {edge["destination"] for edge in inner} or {circling[0][1]}
        places |= {name: (2 + column * _COLUMN, 24 + row * _ROW) for row, name in enumerate(sorted(uncalled))}
        left, column = left - uncalled, column + 1
    return places


def _arrow(x: int, y: int, to_x: int, to_y: int) -> str:
    """Return the SVG path of a service graph arrow from (``x``, ``y``) to (``to_x``, ``to_y``).

    An arrow that does not end in the next column is routed between the rows.
    """
    if to_x - x == _COLUMN:
        return f"M{x + _BOX} {y} C{x + _BOX + 60} {y} {to_x - 60} {to_y} {to_x} {to_y} m-8 -4 l8 4 l-8 4"
    lane = to_y + (36 if to_x > x else 29)
    return f"M{x + _BOX} {y + 10} h{14 if to_x > x else 7} V{lane} H{to_x + _BOX // 2} V{to_y + 18} m-4 8 l4 -8 l4 8"


def _graph(edges: Sequence[JSONMapping]) -> str:
    if not edges:
        return "<p>No proxy has reported a request yet.</p>"
    places, parts = _places(edges), []
    for edge in edges:
        curve = _arrow(*places[edge["source"]], *places[edge["destination"]])
        parts.append(f'<path class="{"bad" if edge["errors"] else "good"}" d="{curve}"/>')
    for name, (x, y) in places.items():
        label = escape(name) if len(name) <= 22 else f"<title>{escape(name)}</title>{escape(name[:21])}…"
        parts.append(
            f'<rect x="{x}" y="{y - 18}" width="{_BOX}" height="36" rx="6"/><text x="{x + _BOX // 2}" '
            f'y="{y + 5}">{label}</text>'
        )
    width, height = max(x for x, _ in places.values()) + _BOX + 16, max(y for _, y in places.values()) + 40
    return (
        f'<svg role="img" aria-label="Calls between services" width="{width}" height="{height}">{"".join(parts)}</svg>'
    )


def _form(asked: Mapping[str, str]) -> str:
    fields = {
        "source": ("From", "frontend.shop"),
        "url": ("URL", "http://catalog/items"),
        "header": ("Header", "x-tester: yes"),
    }
    inputs = (
        f'<label>{label} <input name="{name}" value="{escape(asked.get(name, ""))}" placeholder="{hint}"></label>'
        for name, (label, hint) in fields.items()
    )
    return f'<form class="search" action="#explain">{"".join(inputs)}<button class="main">Explain</button></form>'


def render(
    services: Sequence[JSONMapping],
    proxies: Sequence[JSONMapping],
    edges: Sequence[JSONMapping],
    findings: Sequence[Sequence[str]],
    asked: Mapping[str, str],
    steps: Sequence[Step],
) -> str:
    of_services = [
        (
            service["hostname"],
            ", ".join(f"{port['port']} {port['protocol']}" for port in service["ports"]),
            service["endpoints"],
            service["sidecars"],
        )
        for service in services
    ]
    of_proxies = [
        (proxy["proxy"], proxy["proxy_type"], *proxy["states"].values(), "; ".join(proxy["errors"]))
        for proxy in proxies
    ]
    sections = {
        "Traffic": _graph(edges[:MAX_EDGES])
        + _table(("From", "To", "Requests", "Errors"), [edge.values() for edge in edges], ""),
        "Explain": _form(asked)
        + _table(
            ("Step", "Decision", "Because of"),
            [(step.stage, step.decision, f"{step.origin} {step.field}") for step in steps],
            "",
        ),
        "Findings": _table(("Level", "Code", "Object", "Message"), findings, "No validation issues found."),
        "Proxies": _table(
            ("Name", "Type", *SERVICES, "Errors"),
            of_proxies,
            "No proxy is connected. Label a namespace <code>istio-injection=enabled</code> and restart its pods.",
        ),
        "Services": _table(("Host", "Ports", "Ready endpoints", "With sidecar"), of_services, "There are no services."),
    }
    body = "".join(
        f'<section class="card" id="{name.lower()}"><h2>{name}</h2>{content}</section>'
        for name, content in sections.items()
    )
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">'
        '<title>Sextant mesh</title><link rel="stylesheet" href="assets/ui/style.css">'
        '<link rel="stylesheet" href="page.css"><script type="module" src="assets/main.js"></script>'
        f'<main><h1 class="heading">Mesh</h1>{body}</main></html>'
    )
