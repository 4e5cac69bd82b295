"""Mounts that a container is to pass on to the host."""

import subprocess
import sys

import pytest

from tests.support.clusters import needs_node

pytestmark = [pytest.mark.slow, *needs_node]

ASK = """from sextant._systems.containers.runtime.spec.mounts import requested_mount
print(requested_mount({"hostPath": "/proc", "containerPath": "/v", "propagation": "PROPAGATION_BIDIRECTIONAL"})["options"])"""  # noqa: E501


@pytest.mark.parametrize(("kind", "answer"), [("shared", "'rshared'"), ("private", "/proc is not on a shared mount")])
def test_both_directions_need_a_shared_mount(kind: str, answer: str) -> None:
    command = ["unshare", "--mount", "unshare", "--mount", f"--propagation={kind}", sys.executable, "-c", ASK]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert answer in done.stdout + done.stderr
