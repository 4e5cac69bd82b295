"""Asks the real Prometheus' parser about a metrics page."""

import subprocess

from tests.support.peers import peer

_ONLY_LINT = 3


def assert_prometheus_accepts(page: str, what: str = "") -> None:
    """Fail if promtool cannot parse the page, or a series is on it twice. Its advice on naming is not a failure."""
    done = subprocess.run(
        [peer("promtool"), "check", "metrics"], input=page, text=True, capture_output=True, check=False
    )
    assert done.returncode in (0, _ONLY_LINT), f"{what}: {done.stderr}"
    assert "metric not unique" not in done.stderr, f"{what}: {done.stderr}"
    assert "# TYPE " in page, what
