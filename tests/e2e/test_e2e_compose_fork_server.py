"""Compose's short commands from the fork server. ``up -d`` is served only if it has nothing to do."""

import json

import pytest

from tests.support.clusters import needs_node
from tests.support.docker.engines import docker  # noqa: F401 - a fixture
from tests.support.docker.images import IMAGE
from tests.support.fork_servers import Commands

pytestmark = [*needs_node, pytest.mark.xdist_group("docker"), pytest.mark.timeout(300)]


def write_project(folder, word):
    command = ["sh", "-c", f"trap exit TERM; echo {word}; sleep 999 & wait"]
    service = {"image": IMAGE, "command": command, "environment": {"UNSET": "${NOBODY_SETS_THIS}"}}
    (folder / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))


def test_reading_is_served_and_an_up_with_work_is_handed_back_in_silence(docker, tmp_path):  # noqa: F811
    commands = Commands(docker.cluster, tmp_path)
    write_project(tmp_path, "first")
    commands.warm_up()
    try:
        assert commands.run("compose up -d").code == 0
        assert not commands.was_warm

        def is_served(words, text):  # on a busy machine, the client may not wait for the server's answer
            result = commands.both(f"compose {words}")
            assert text in result.out + result.err
            return commands.was_warm

        for words, text in (("ps --services", "web"), ("logs", "first"), ("config", "sleep"), ("logs no", "no such")):
            assert any(is_served(words, text) for _ in range(10))

        def is_up_served():  # on a busy machine, a slow one is handed back
            assert "Running" in commands.both("compose up -d").err
            return commands.was_warm

        assert any(is_up_served() for _ in range(10))
        write_project(tmp_path, "second")
        changed = commands.run("compose up -d")
        assert not commands.was_warm
        assert (changed.err.count("NOBODY_SETS_THIS"), changed.err.count("Recreated")) == (1, 1)
        assert "second" in commands.run("compose logs").out
    finally:
        commands.run("compose down")
