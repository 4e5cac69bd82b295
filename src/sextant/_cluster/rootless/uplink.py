"""Whether a running rootless node has its way to other networks."""

from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.rootless import support
from sextant._cluster.settings import lock_holder


def lost_uplink(layout: Layout) -> tuple[str, str] | None:
    """Return the cause and the remedy if the node has no default route, although the machine could give it one."""
    keeper = lock_holder(layout.keeper_lock)
    if keeper is None or support.why_isolated():
        return None
    try:
        routes = Path(f"/proc/{keeper}/net/route").read_text()
    except OSError:  # the node has just ended, which its readiness shows
        return None
    if any(line.split()[:2] == ["tap0", "00000000"] for line in routes.splitlines()):
        return None
    restart = f"'{to_type('down', layout=layout)}', then '{to_type('up', layout=layout)}'"
    return (
        f"containers reach no other network, as {support.OUTSIDE_PROGRAM} does not run",
        f"see {layout.logs / 'node-namespaces.log'}; if it does not come back, run {restart}",
    )
