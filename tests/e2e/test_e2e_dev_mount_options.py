"""What a Compose file says about a mount holds in a workload, with and without root."""

import subprocess
import sys

import pytest

from tests.support.docker.engines import IMAGE, our_engine, rootless_engine, why_not_rootless

pytestmark = [pytest.mark.long, pytest.mark.root]

COMPOSE = f"""\
services:
  web:
    image: {IMAGE}
    command: [sleep, "600"]
    stop_grace_period: 0s
    user: "1000:1000"
    tmpfs: ["/home/web:uid=1000,gid=1001,mode=0750,size=1m"]
    volumes:
      - ./files:/files
      - data:/data:Z
      - /proc:/host/proc:ro
      - /sys:/host/sys:ro
      - {{type: tmpfs, target: /private, tmpfs: {{mode: 0700}}}}
volumes:
  data:
"""
CHECK = (
    "stat -c %u:%g:%a /home/web /private && touch /home/web/x && ! touch /private/x && "
    "df -k /home/web | grep -q ' 1024 ' && test -e /host/proc/meminfo && test -d /host/sys/class"
)


def sextant(cluster, *arguments):
    variables = {"SEXTANT_DATA_DIR": str(cluster.data_dir)}
    return cluster.run([sys.executable, "-m", "sextant", *arguments], timeout=200, env=variables)


@pytest.mark.parametrize("is_rootless", [False, True])
def test_a_tmpfs_has_its_owner_and_the_machines_folders_need_their_flags(is_rootless):
    if is_rootless and (reason := why_not_rootless()):
        pytest.skip(reason)
    with rootless_engine() if is_rootless else our_engine() as engine:
        cluster, folder = engine.cluster, engine.cluster.root / "shop"
        (folder / "files").mkdir(parents=True)
        (folder / "compose.yaml").write_text(COMPOSE)
        subprocess.run(["chown", "-R", f"--reference={cluster.root}", folder], check=True)
        compose = "compose", "--project-directory", str(folder)
        allowed = "--yes", "--allow-path", "/proc", "--allow-path", "/sys"
        for before, after in ((("dev", str(folder)), ("--once",)), (compose, ("up", "-d"))):
            refused = sextant(cluster, *before, *after)
            assert refused.code == 1, refused.err
            assert "add --allow-path /proc" in refused.err
            started = sextant(cluster, *before, *allowed, *after)
            assert started.code == 0, started.err
            seen = sextant(cluster, *compose, "exec", "-T", "web", "sh", "-c", CHECK)
            assert (seen.code, seen.lines) == (0, ["1000:1001:750", "0:0:700"]), seen.err
            removed = sextant(cluster, *compose, "down", "-v")
            assert removed.code == 0, removed.err
