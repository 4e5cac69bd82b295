"""``sextant test --cert-manager`` with a chart whose webhook is a local program."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.doorman import webhook
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), needs_peer("helm"), needs_peer("kubectl")]
CHART = Path(webhook.__file__).with_name("chart")
LOCAL = f"--local=example.com/doorman={shlex.join([sys.executable, webhook.__file__])}"
INSTALL = f"helm install doorman {shlex.quote(str(CHART))} --wait"


def run(*flags, script):
    command = [sys.executable, "-m", "sextant", "test", *flags, "--", "sh", "-ec", script]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_the_webhook_is_called_also_after_its_certificate_is_replaced_and_renewed():
    script = f"""{INSTALL}
        kubectl wait certificate/doorman issuer/doorman --for=condition=Ready
        kubectl create configmap first --from-literal=owner=me
        kubectl delete secret doorman-tls
        sextant test settle
        kubectl create configmap replaced --from-literal=owner=me
        sextant test advance 1500h
        kubectl create configmap renewed --from-literal=owner=me
        kubectl get certificate doorman -o jsonpath='revision {{.status.revision}}'
        kubectl create configmap bad"""
    done = run("--cert-manager", LOCAL, script=script)
    assert done.stdout.endswith("configmap/renewed created\nrevision 3"), done.stdout + done.stderr
    assert "denied the request: the doorman wants an owner" in done.stderr


def test_without_the_flag_helms_failure_names_it():
    done = run(script=INSTALL)
    assert 'no matches for kind "Certificate"' in done.stderr
    assert "add --cert-manager to 'sextant test'" in done.stderr


def test_a_failure_after_helm_has_installed_gets_no_such_advice(tmp_path):
    (tmp_path / "Chart.yaml").write_text((CHART / "Chart.yaml").read_text())
    done = run(script=f"helm install empty {shlex.quote(str(tmp_path))}; helm list; exit 3")
    assert done.returncode == 3
    assert "--cert-manager" not in done.stderr
