"""File sync without a cluster: which file goes where, what restarts, and what happens when a container refuses."""

import asyncio
import json
import shlex
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.linux import inotify
from sextant._shared.images.building.builder import build_image, extend_image
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.layers import Entry
from sextant._shared.images.building.recipe import Copy, Recipe
from sextant._shared.images.content import ContentStore
from sextant._tools.dev.filesync.image_diff import plan_image_update
from sextant._tools.dev.filesync.reloading import Reloading, detect_reloading
from sextant._tools.dev.filesync.syncer import Syncer
from sextant._tools.dev.filesync.transfer import Container, Outcome, SyncError
from sextant._tools.project.builds.building import Artifact, source_snapshot
from sextant._tools.project.deploying.logs import LogFollower
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.watch_rules import WatchAction, WatchRule
from sextant._tools.project.sources.watching import by_name
from sextant._tools.project.sync.planning import SyncedFile, places_outside_context, plan_files
from sextant._tools.project.sync.supervisor import SUPERVISOR, supervise

DOCKERFILE = "FROM node\nWORKDIR /app\nCOPY package.json .\nRUN npm install\nCOPY . .\n"
SCRIPTS = {
    "dev": "vite",
    "start": "node server.js",
    "watch": "npm run migrate && cross-env A=b nodemon server.js",
    "both": 'concurrently "npm:dev" "npm:start"',
    "loop": "npm run loop",
    "plain": "node",
}
PROJECT_FILES = {
    "package.json": json.dumps({"scripts": SCRIPTS}),
    "docker/entrypoint.sh": '#!/bin/sh\nwhile ! nc -z db 5432; do sleep 1; done\npython manage.py migrate\nexec "$@"\n',
    "start": "#!/bin/bash\r\n# gunicorn in production\r\nuvicorn main:app --host 0.0.0.0 --reload\r\n",
    "either.sh": 'if [ "$DEV" ]; then\n flask run --debug\nelse\n gunicorn app:app\nfi\n',
    "debug.py": 'if __name__ == "__main__":\n    app.run(host="0.0.0.0", debug=True)\n',
    "app.py": "# app.run(debug=True)\napp.run()\n",
}


def fill(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def artifact_of(root, dockerfile=DOCKERFILE, **fields):
    fill(root, {"Dockerfile": dockerfile})
    source, parsed = Source("shop", root, BuildKind.DOCKERFILE, **fields), Dockerfile(root / "Dockerfile")
    return Artifact(source, None, {}, source_snapshot(source), lambda name: parsed.destinations(name, "/"))


def plan(artifact, *names):
    fill(artifact.source.directory, {name: name for name in names if name != "deleted"})
    return plan_files(artifact, [artifact.source.directory / name for name in names])


COMMANDS = {
    Reloading.SOURCES: [
        "npm run dev -- --host",
        "docker-entrypoint.sh yarn dev",
        "pnpm run watch",
        "npm run plain -- --watch server.js",
        "yarn vite",
        "/bin/sh -c 'npm install && npx next dev'",
        "tini -- node --watch server.js",
        "./node_modules/.bin/webpack serve",
        "air -c .air.toml",
        "/docker-entrypoint.sh nginx -g 'daemon off;'",
        "/bin/busybox httpd -f",
        "python3 -m http.server",
    ],
    Reloading.PYTHON: [
        "uvicorn main:app --reload",
        "poetry run python -m uvicorn main:app --reload",
        "/usr/src/app/entrypoint.sh python manage.py runserver 0.0.0.0:8000",
        "./wait-for-it.sh db:5432 -- flask --app shop run --debug",
        "sh -c 'FLASK_DEBUG=1 flask run'",
        "bash /start",
        "python debug.py",
    ],
    Reloading.NOTHING: [
        "npm start",
        "npm run both",
        "npm run loop",
        "npm run missing",
        "node server.js --watch",
        "next start",
        "vite preview",
        "sh -c 'vite build && node server.js'",
        "sh -c '/app/server & nginx'",
        "sh -c 'unclosed \"'",
        "uvicorn main:app",
        "flask run",
        "flask run --debug --no-reload",
        "python manage.py runserver --noreload",
        "sh either.sh",
        "python app.py",
        "/server",
        "",
    ],
}


@pytest.mark.parametrize("expected", COMMANDS)
def test_programs_that_reload_by_themselves_are_recognized(tmp_path, expected):
    fill(tmp_path, PROJECT_FILES)
    files = [tmp_path / name for name in PROJECT_FILES]
    verdicts = {line: detect_reloading(shlex.split(line), {}, "/app", by_name(files)) for line in COMMANDS[expected]}
    assert verdicts == dict.fromkeys(COMMANDS[expected], expected)


def test_configuration_restarts_even_a_program_that_reloads():
    paths = ["/app/a.py", "/app/a.tsx", "/www/index.html", "/etc/nginx/conf.d/site", "/app/.env"]
    assert [Reloading.SOURCES.needs_restart(path) for path in paths] == [False, False, False, True, True]
    assert [Reloading.PYTHON.needs_restart(path) for path in paths] == [False, True, False, True, True]


def test_the_dockerfile_decides_where_files_go(tmp_path):
    artifact = artifact_of(tmp_path)
    assert plan(artifact, "src/a.js", "deleted") == {
        "/app/src/a.js": SyncedFile(b"src/a.js"),
        "/app/deleted": SyncedFile(None),
    }
    assert plan(artifact, "src/a.js", "package.json") is None
    assert plan(artifact, "Dockerfile") is None


def test_edits_under_a_bind_mount_need_nothing_but_dependencies_do(tmp_path):
    artifact = artifact_of(tmp_path, "FROM node\nCOPY . /app\nRUN make\n", bind_mounts=((tmp_path, "/app"),))
    assert plan(artifact, "a.js") == {}
    assert plan(artifact, "package.json") is None


def test_watch_rules_replace_the_dockerfile(tmp_path):
    root = tmp_path / "web"
    rules = (
        WatchRule(root / "src", WatchAction.SYNC, "/srv", ignore=("generated/",)),
        WatchRule(root / "src", WatchAction.SYNC_EXEC, "/srv", include=("**/*.po",), command=("make", "locales")),
        WatchRule(root / "site.conf", WatchAction.SYNC_RESTART, "/etc/a.conf"),
        WatchRule(root / "go.mod", WatchAction.REBUILD),
        WatchRule(tmp_path / "shared", WatchAction.SYNC, "/lib"),
    )
    artifact = artifact_of(root, watch=rules)
    assert plan(artifact, "src/a", "src/generated/b", "README") == {"/srv/a": SyncedFile(b"src/a", restarts=False)}
    assert plan(artifact, "src/de/a.po")["/srv/de/a.po"].hooks == (("make", "locales"),)
    assert plan(artifact, "site.conf") == {"/etc/a.conf": SyncedFile(b"site.conf", restarts=True)}
    assert plan(artifact, "go.mod") is None
    fill(tmp_path, {"shared/c": "c"})
    outside = places_outside_context(artifact.source).snapshot()
    assert plan_files(artifact, outside) == {"/lib/c": SyncedFile(b"c", restarts=False)}


def test_a_restart_rule_works_under_a_bind_mount_and_copies_nothing(tmp_path):
    rules = (WatchRule(tmp_path, WatchAction.RESTART), WatchRule(tmp_path, WatchAction.SYNC, "/app"))
    artifact = artifact_of(tmp_path, watch=rules, bind_mounts=((tmp_path, "/app"),))
    ((path, file),) = plan(artifact, "a.js").items()
    assert path.startswith("/.sextant/run/")
    assert file.restarts
    fill(tmp_path, {"a.js": "edited again"})
    assert plan_files(artifact, [tmp_path / "a.js"])[path].content != file.content


def running_pod(**container):
    metadata = {"name": "shop", "namespace": "a", "annotations": {f"{workloads.SYNC_ANNOTATION}web": "token"}}
    status = {"name": "web", "containerID": "first", "state": {"running": {}}}
    spec = {"containers": [{"name": "web", **container}]}
    return {"metadata": metadata, "spec": spec, "status": {"containerStatuses": [status]}}


def test_a_sync_leaves_volumes_alone(tmp_path):
    pod = running_pod(volumeMounts=[{"mountPath": "/app/data/"}, {"mountPath": "/app/settings.py"}], args=["vite"])
    files = dict.fromkeys(["/app/data/shop.db", "/app/database.py", "/app/settings.py"], SyncedFile(b""))
    container = Container(None, artifact_of(tmp_path), pod, {"name": "web"})
    assert container.own_plan(files) == {"/app/database.py": SyncedFile(b"", restarts=False)}


def test_a_sync_leaves_a_volume_alone_that_is_mounted_through_the_link(tmp_path):
    artifact = SimpleNamespace(source=Source("web", tmp_path, BuildKind.GENERATED), process={}, files_by_name={})
    container = Container(None, artifact, running_pod(volumeMounts=[{"mountPath": "/app/data"}]), {"name": "web"})
    files = dict.fromkeys(["/srv/app/data/shop.db", "/srv/app/a.js"], SyncedFile(b""))
    assert list(container.own_plan(files)) == ["/srv/app/a.js"]


def supervised(annotations=None, **own):
    (deployment,) = workloads.generate_workload("shop", None)
    deployment["metadata"]["annotations"] = annotations
    (container,) = workloads.containers_of(deployment)
    container |= own
    process = {"Entrypoint": ["run"], "Cmd": ["$(A)"], "Labels": {"sextant.dev/supervisor": ""}}
    return supervise(SimpleNamespace(process=process), [(deployment, container)], "token"), container


@pytest.mark.parametrize(
    ("own", "arguments"),
    [({}, ["run", "$$(A)"]), ({"args": ["$(B)"]}, ["run", "$(B)"]), ({"command": ["other"], "tty": True}, ["other"])],
)
def test_the_supervisor_runs_what_kubernetes_would_have(own, arguments):
    obstacle, container = supervised(**own)
    assert (obstacle, container["command"], container["args"]) == ("", [*SUPERVISOR, "init"], arguments)


@pytest.mark.parametrize(
    ("own", "reason"),
    [
        ({"securityContext": {"readOnlyRootFilesystem": True}}, "its file system is read-only"),
        ({"command": ["/init"]}, "/init must be process 1"),
        ({"volumeMounts": [{"mountPath": "/.sextant/"}]}, "a volume hides /.sextant"),
    ],
)
def test_a_container_that_the_supervisor_would_break_is_left_alone(own, reason):
    assert supervised(**own) == (reason, {"name": "shop", "image": "shop", **own})


def test_a_workload_may_allow_that_its_root_is_made_writable():
    context = {"readOnlyRootFilesystem": True, "runAsNonRoot": True}
    obstacle, container = supervised({"sextant.dev/writable-for-sync": "true"}, securityContext=context)
    assert (obstacle, container["securityContext"]) == ("", {"readOnlyRootFilesystem": False, "runAsNonRoot": True})


@pytest.mark.parametrize(("failures", "stale", "attempts"), [(1, set(), 2), (9, {"shop"}, 3)])
async def test_a_restarted_container_is_retried_and_then_rebuilt(tmp_path, monkeypatch, failures, stale, attempts):
    sync = AsyncMock(side_effect=[Outcome([]), *[SyncError("refused")] * failures, Outcome([])])
    monkeypatch.setattr(Container, "sync", sync)
    release = SimpleNamespace(sync_tokens={"shop": "token"}, artifacts={"shop": artifact_of(tmp_path)})
    said, pod = [], running_pod()
    syncer = Syncer(None, said.append)
    assert await syncer.sync(release, "shop", {"/a": SyncedFile(b"")}, [pod])
    pod["status"]["containerStatuses"][0]["containerID"] = "second"
    assert set().union(*[await syncer.catch_up(release, [pod]) for _ in range(5)]) == stale
    assert sync.await_count == 1 + attempts
    assert said == ["cannot sync shop, so it is rebuilt: refused"] * len(stale)


async def test_a_last_line_without_a_line_feed_is_printed_and_a_long_one_is_broken():
    stream = Mock(read=AsyncMock(side_effect=[b"x" * 100_000, b"y\nlast words", b""]), close=AsyncMock())
    printed = []
    async with asyncio.TaskGroup() as group:
        LogFollower(Mock(stream=AsyncMock(return_value=stream)), group, printed.append).follow([running_pod()])
    assert printed == ["[shop] " + "x" * 100_000, "[shop] y", "[shop] last words"]


async def test_inotify_reports_a_saved_file(tmp_path):
    saved = asyncio.Event()
    with inotify.watching(saved.set) as watcher:
        watcher.add(tmp_path)
        fill(tmp_path, {"a": ""})
        assert await saved.wait()


@pytest.mark.parametrize(
    ("command", "consumed"),
    [
        ("npm ci --omit=dev && npm cache clean --force", ["package.json", "requirements/base.txt"]),
        ("pip install -U 'pip>=24' && pip install -r deps.txt", ["package.json", "requirements/base.txt", "deps.txt"]),
        ("adduser -D app && chown -R app /app; chmod +x app.py", []),
        ("pip install .", None),
        ("pip install -e src", None),
        ("npm install && npm run build", None),
        ("yarn build", None),
        ("corepack enable pnpm", []),
        ("corepack prepare --activate && corepack pnpm@9 install", ["package.json", "requirements/base.txt"]),
        ("corepack pnpm run build", None),
        ("set-version app.py", None),
        ("mkdir $(cat app.py)", None),
        ("<<EOF\nmake\nEOF", None),
    ],
)
def test_an_installer_consumes_only_dependency_files(tmp_path, command, consumed):
    artifact = artifact_of(tmp_path, f"FROM base\nCOPY . /app\nRUN {command}\n")
    names = ["package.json", "requirements/base.txt", "deps.txt", "app.py"]
    assert [name for name in names if plan(artifact, name) is None] == (names if consumed is None else consumed)


async def test_a_compiled_program_is_synced_from_its_new_image(tmp_path):
    fill(tmp_path, {"base": ""})
    recipe = Recipe(files=(Copy("base", "/base"),))
    base = await build_image(recipe, tmp_path, ContentStore(tmp_path / "content"), None)

    def image(tree, **settings):
        return extend_image(base, {"program": {"/same": Entry(b"same"), **tree}}, Recipe(**settings))

    old = image({"/server": Entry(b"1"), "/old.js": Entry(b"", 0o644)})
    expected = {"/server": SyncedFile(b"2", is_executable=True), "/old.js": SyncedFile(None)}
    assert plan_image_update(old, image({"/server": Entry(b"2")})) == expected
    assert plan_image_update(old, old) == {}
    assert plan_image_update(old, image({"/server": Entry(b"2")}, env={"A": "b"})) is None
    assert plan_image_update(old, image({"/server": Entry(link="same")})) is None
    assert plan_image_update(old, image({"/server": Entry(b"2", owner=1)})) is None
