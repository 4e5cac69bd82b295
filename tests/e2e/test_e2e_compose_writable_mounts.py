"""What a service with a writable bind mount may do, before and after an approval."""

import pytest

from tests.e2e.test_e2e_compose_verbs import cluster, compose, service  # noqa: F401
from tests.support.clusters import needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-verbs"), pytest.mark.timeout(600)]

SCRIPT = "set -e; mknod /tmp/null c 1 3; touch /tmp/a; chmod u+s /tmp/a; touch /out/done; exec sleep inf"


def define(compose, *added):
    compose.define(app=service(SCRIPT, cap_add=["NET_ADMIN", *added], volumes=["./out:/out"]))
    return compose.folder / "out/done"


def test_up_and_why_name_the_rule_and_an_approval_lifts_it(compose):
    done = define(compose)
    refused = compose.cluster.run(compose.command("--yes up -d"), timeout=240)
    assert "a writable bind mount takes away SETFCAP, MKNOD" in refused.err
    why = ["why" if word == "compose" else word for word in compose.command("") if word != "--no-install"]
    until(lambda: "it needs the capability MKNOD" in compose.cluster.run([*why, "-A"]).out)
    assert not done.exists()
    define(compose, "SETFCAP")
    compose("--yes up -d --force-recreate app")
    until(done.exists)


def test_dev_lifts_it_too(compose):
    done = define(compose)
    assert "it needs the capability MKNOD" in compose.dev("--once --yes", code=1).err
    define(compose, "SETFCAP")
    compose.dev("--once --yes")
    until(done.exists)
