"""Verbs that only the real kubectl has."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow


def sextant(tmp_path, *arguments):
    environment = {**os.environ, "PATH": str(tmp_path), "KUBECONFIG": ""}
    command = [sys.executable, "-m", "sextant", *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def test_kubectl_gets_the_verb_the_global_options_and_the_kubeconfig(tmp_path):
    (tmp_path / "kubectl").write_text('#!/bin/sh\necho "$KUBECONFIG $*"\nexit 7\n')
    (tmp_path / "kubectl").chmod(0o755)
    (tmp_path / "kubectl.cmd").write_text("@echo %KUBECONFIG% %*\n@exit 7\n")
    done = sextant(tmp_path, "--kubeconfig", __file__, "-n", "shop", "scale", "deploy/web", "--replicas=2")
    assert (done.returncode, done.stdout) == (7, f"{__file__} --namespace=shop scale deploy/web --replicas=2\n")


def test_without_kubectl_it_says_how_to_get_it(tmp_path):
    done = sextant(tmp_path, "top", "pods")
    assert done.returncode == 1
    assert "'top' needs kubectl, which is not on the PATH: see https://kubernetes.io" in done.stderr
