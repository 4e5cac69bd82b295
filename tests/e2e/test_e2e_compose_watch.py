"""``compose watch`` and ``dev --docker`` on a project of containers."""

import contextlib
import os
import shutil
import signal

import pytest

from tests.e2e.test_e2e_compose_convergence import objects
from tests.e2e.test_e2e_compose_verbs import cluster, compose, service  # noqa: F401
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import IMAGE, Lines, needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-watch"), pytest.mark.timeout(900)]


def write(compose, files):
    for name, text in files.items():
        (compose.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (compose.folder / name).write_text(text)


@contextlib.contextmanager
def watching(compose, line, program="compose"):
    """Yield a function that waits until the command has printed a text, some number of times."""
    command = [program if word == "compose" else word for word in compose.command(line)]
    with compose.cluster.running(["sh", "-c", 'exec "$@" 2>&1', "-", *command]) as process:
        seen = Lines(process).seen

        def prints(text, times=1):
            until(lambda: process.poll() is not None or sum(text in one for one in seen) >= times, 45)
            assert process.poll() is None

        try:
            prints("Watch enabled")
            yield prints
            process.send_signal(signal.SIGINT)
            assert process.wait(120) == 130
        finally:
            print(*seen, sep="\n")  # noqa: T201 - pytest shows it after a failure


def test_each_action_reaches_its_service_and_no_other(compose):
    write(compose, {"src/old/a.py": "", "src/used/b.py": "", "src/skip.py": "", "src/c.txt": "", "../outside": "x"})
    report = {"command": ["sh", "-c", "echo $$WORD $$(cat hook)"], "working_dir": "/tmp", "environment": ["WORD=got"]}
    chosen = {"include": ["**/*.py"], "ignore": ["skip.py"], "initial_sync": True}
    rules = [
        {"action": "sync", "path": "src", "target": "/code", **chosen},
        {"action": "sync", "path": "../outside", "target": "/code/outside", "initial_sync": True},
        {"action": "sync+exec", "path": "hook", "target": "/tmp/", "exec": report},
        {"action": "sync+restart", "path": "settings", "target": "/settings"},
        {"action": "restart", "path": "signal"},
    ]
    web = service("cat /settings; exec sleep inf", user="1234", develop={"watch": rules}, depends_on=["db"])
    compose.define(web=web, db=service())
    compose("up -d --scale db=2")
    before = compose("ps -q").lines

    def files():
        return set(compose("exec -w /code web find . -mindepth 1").out.replace("./", "").split())

    with watching(compose, "watch web") as prints:
        prints("outside the project")
        assert files() == {"old", "old/a.py", "used", "used/b.py"}
        compose("exec -u0 web touch /code/used/own")
        shutil.rmtree(compose.folder / "src/old")
        shutil.rmtree(compose.folder / "src/used")
        (compose.folder / "src/link.py").symlink_to("../../outside")
        write(compose, {"src/new.py": "1", "src/skip.py": "1", "src/c.txt": "1", "hook": "it"})
        prints("got it")
        until(lambda: files() == {"new.py", "link.py", "used", "used/own"}, 30)
        kinds = compose("exec -w /code web stat -c '%u %F' new.py link.py").lines
        assert kinds == ["1234 regular file", "1234 symbolic link"]
        write(compose, {"settings": "reread\n"})
        prints("restarted")
        write(compose, {"signal": ""})
        prints("restarted", 2)
        until(lambda: "reread" in compose("logs web").out, 30)
        assert compose("ps -q").lines == before
        compose("up -d --no-deps --force-recreate web")
        prints("got it", 2)
    compose("stop web")
    with watching(compose, "watch --no-up"):
        assert compose.states() == {"web": "exited", "db": "running", "db-2": "running"}


def test_sync_has_old_files_empty_folders_and_tools_folders(compose):
    write(compose, {"src/old": "", "src/node_modules/a/index.js": "", "src/.venv/skipped": "", "src/.git/HEAD": ""})
    os.utime(compose.folder / "src/old", (-1, -1))
    rule = {"action": "sync", "path": "src", "target": "/code", "ignore": [".venv"], "initial_sync": True}
    compose.define(web=service(develop={"watch": [rule]}))

    def files():
        return set(compose("exec -w /code web find . -mindepth 1").out.replace("./", "").split())

    with watching(compose, "watch"):
        initial = {"old", "node_modules", "node_modules/a", "node_modules/a/index.js"}
        assert files() == initial
        for name in ("filled", "gone/deep", "replaced"):
            (compose.folder / "src" / name).mkdir(parents=True)
        until(lambda: files() == initial | {"filled", "gone", "gone/deep", "replaced"}, 30)
        shutil.rmtree(compose.folder / "src/gone")
        (compose.folder / "src/replaced").rmdir()
        write(compose, {"src/replaced": "file", "src/filled/new": ""})
        until(lambda: files() == initial | {"filled", "filled/new", "replaced"}, 30)
        until(lambda: compose("exec web sh -c 'cat /code/replaced; true'").out == "file", 30)


@needs_buildah
def test_dev_docker_follows_builds_and_the_compose_file(compose):
    dockerfile = f"FROM {IMAGE}\nCOPY src /code\n"
    write(compose, {"Dockerfile": dockerfile, ".dockerignore": "src/secret", "src/a": "one"})
    rules = [{"action": "sync", "path": "src", "target": "/code"}]
    web = service("echo has $$X $$(cat /code/a); exec sleep inf", build=".", develop={"watch": rules})
    compose.define(web=web, db=service())
    compose.dev("--docker --local-cluster --once")
    db = compose("ps -q db").lines
    with watching(compose, "--docker --local-cluster", "dev") as prints:
        write(compose, {"src/secret": "x", "src/a": "two"})
        until(lambda: compose("exec web sh -c 'cat /code/*'").out == "two", 30)
        write(compose, {"Dockerfile": f"{dockerfile}COPY missing /\n"})
        prints("error: ")
        write(compose, {"Dockerfile": dockerfile})
        prints("has two")
        compose.define(web=web | {"environment": ["X=now"], "read_only": True}, db=service())
        prints("has now two")
        write(compose, {"src/a": "three"})
        prints("cannot sync web")
        prints("has now three")
    assert (compose("ps -q db").lines, objects(compose, "deployments")) == (db, [])
    compose.dev("--docker --local-cluster --delete")
    assert compose.states() == {}


@needs_buildah
def test_an_edit_starts_a_crashed_service_and_reaches_no_privileged_one(compose):
    write(compose, {"Dockerfile": f"FROM {IMAGE}\nCOPY main /\n", "main": "exit 3"})
    develop = {"watch": [{"action": "sync", "path": "main", "target": "/main"}]}
    web = service(". /main", build=".", develop=develop)
    compose.define(web=web, admin=service(cap_add=["SYS_ADMIN"], develop=develop))
    with watching(compose, "--yes up --watch") as prints:
        prints("web-1 exited with code 3")
        write(compose, {"main": "echo mended; exec sleep inf"})
        prints("mended")
        prints("does not cover")
        compose("exec admin test ! -e /main")
    assert compose.states() == {"admin": "exited", "web": "exited"}


def test_dev_docker_names_what_it_cannot_use(compose):
    assert "needs a Compose file" in compose.dev("--docker --local-cluster", code=1).err
    compose.define(web=service())
    for flag in ("--debug", "--port=8080", "--namespace=other"):
        assert f"--docker and {flag.partition('=')[0]} exclude" in compose.dev(f"--docker {flag}", code=2).err
