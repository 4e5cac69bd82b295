"""The how-tos' transcripts that depend on the reader's machine or project, and so have no mark."""

import os
import platform
import re
import shlex
import subprocess
import sys

import pytest

from tests.support import explored
from tests.support.clusters import why_no_node
from tests.support.demos import READERS_PATH, ROOT, assert_shown, transcripts
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

DATABASES = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""


def typed(command, folder):
    """Run a command as a reader does, who sees both of its outputs in one terminal."""
    variables = os.environ | {"PATH": READERS_PATH, "SEXTANT_DATA_DIR": str(folder / "data")}
    shell = ["sh", "-c", f"exec 2>&1\n{command}"]
    return subprocess.run(shell, cwd=folder, env=variables, input="", capture_output=True, text=True, check=False)


def first_block(page, language):
    return re.search(rf"```{language}\n(.*?)```", page.read_text(), re.DOTALL)[1]


@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
def test_the_check_after_installing(tmp_path):
    output = typed("sextant doctor", tmp_path).stdout.replace(platform.python_version(), "3.14.8")
    assert_shown("install.md", "sextant doctor", re.sub(r"/\S+/runc", "/usr/sbin/runc", output))


@needs_peer("kubectl")
def test_the_finding_about_a_second_secret_is_replayed(tmp_path):
    page = ROOT / "docs/how-to/explore-a-controller.md"
    files = {
        "bin/manager": f"#!/bin/sh\nexec {shlex.join([sys.executable, '-I', explored.__file__])} databases\n",
        "config/crd/bases/databases.yaml": DATABASES,
        "database.yaml": "apiVersion: example.com/v1\nkind: Database\nmetadata: {name: shop}\n",
        "scenario.sh": first_block(page, "sh"),
    }
    for name, text in files.items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o700)
    (step,) = transcripts(page.read_text())
    replay = re.search("Replay: (.*)", "\n".join(step.expected))[1]
    assert re.sub(r"--replay \S+ ", "", replay) == step.command
    done = typed(replay, tmp_path)
    assert done.returncode == 1, done.stdout
    assert_shown(page.name, step.command, done.stdout)
