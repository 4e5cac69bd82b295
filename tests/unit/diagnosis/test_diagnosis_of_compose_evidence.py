"""Causes that take a log line together with a fact of the project, and the same lines without that fact."""

import os
import sys
from dataclasses import replace

import pytest

from sextant._tools.diagnosis.apps import PROJECT_KIND, apps
from sextant._tools.diagnosis.causes.permissions import access_of
from sextant._tools.diagnosis.engine import diagnose, notes
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.log_analysis import Run, analyze
from sextant._tools.diagnosis.log_reader import run_of
from sextant._tools.diagnosis.log_records import parse_records
from sextant._tools.diagnosis.signatures import key_line
from sextant._tools.diagnosis.snapshot import Access
from tests.unit.diagnosis.test_diagnosis_of_compose_lookalikes import proxy
from tests.unit.diagnosis.test_diagnosis_of_compose_projects import DB, SOURCES, fails, project, serves, uses
from tests.unit.diagnosis.test_diagnosis_rules import NOW

WEB = ObjectRef("Pod", "shop", "web-0")


def analyzed(folder, **keys):
    state = project(folder, **keys)
    records = [parse_records((NOW - 15, line) for line in tail.lines) for tail in state.logs]
    pairs = zip(state.logs, records, strict=True)
    return replace(state, logs=[replace(tail, analysis=analyze(own, Run(NOW - 20, NOW))) for tail, own in pairs])


def causes(state):
    return [finding.cause for finding in diagnose(state) if not finding.caused_by]


def request(line, status, size=5):
    return f'10.88.0.1 - - [01/Jan/2027:12:00:00 +0000] "{line} HTTP/1.1" {status} {size} "-" "curl"'


def nginx(*log, **keys):
    return {"web": serves(80, image="nginx", log=log, **keys), "api": serves(5000)}


def not_found(path):
    error = f'2027/01/01 12:00:00 [error] 7#7: *1 open() "/srv{path}" failed (2: No such file or directory), client: x'
    return f'{error}, request: "GET {path} HTTP/1.1"', request(f"GET {path}", 404)


def raises(error, *packages):
    folders = (f"/lib/site-packages/{name}" if name else "/app" for name in packages)
    frames = (f'  File "{folder}/x.py", line 1, in f' for folder in folders)
    return {"web": fails("Traceback (most recent call last):", *frames, error)}


def absent(path, **keys):
    return fails(f"Error: ENOENT: no such file or directory, open '{path}'", **keys)


def ends(**keys):
    return {"web": {"code": 0, "ports": ["80:80"], **keys}}


def checks(test, output):
    return {"web": serves(80, healthcheck={"test": test, "retries": 1}, check=output)}


HOME = request("GET /", 200)
TOO_LARGE = '[error] 7#7: *1 client intended to send too large body: 9 bytes, request: "POST /f HTTP/1.1"'
HOST = "Invalid HTTP_HOST header: '{}:80'. {}"
CAUGHT = "Error: connect ECONNREFUSED 127.0.0.1:5432"
HALT = raises("HaltServer: Worker failed to boot.", *["gunicorn"] * 50)["web"]["log"]
BROKEN = {
    "but there is ./public/a.html": {
        "web": absent("/www/web/a.html", image="nginx", volumes=[".:/www"]),
        "files": {"public": None, "public/a.html": ""},
    },
    "so the mount .:/www lacks it": {"web": absent("/www/a.html", image="nginx", volumes=[".:/www"])},
    "'daemonize yes' in ./a.conf": ends(volumes=["./a.conf:/a.conf"]) | {"files": {"a.conf": "#\ndaemonize yes\r\n"}},
    "API_HOST is used as a URL": {"web": fails("Error: Invalid URL 'api/a'", environment=["API_HOST=api"]), "api": {}},
    "still initializes": {"db": checks("ping", "")["web"] | {"listens": (), "log": ["Temporary server started."]}},
    "not to the service db; variable PG_HOST of web": {
        "web": fails("db: getaddrinfo ENOTFOUND host.docker.internal", environment={"PG_HOST": "localhost"}),
        "db": DB,
    },
    "only Docker Desktop": {"web": fails("mail: getaddrinfo ENOTFOUND host.docker.internal"), "db": DB},
    "of ::1 only": {"web": serves(80, "::1", ports=["80:80"])},
    "gunicorn, which is not installed": {"web": fails("sh: 1: gunicorn: not found", code=127)},
    "a word of bash": {"web": fails("sh: 1: source: not found", code=127)},
    "hides any node_modules": {"web": fails("sh: 1: vite: not found", code=127, volumes=[".:/app"]), "files": SOURCES},
    "code 1: NameError": {"web": fails(*raises("NameError: x", "")["web"]["log"], *HALT)},
    "not the service db": {"web": serves(80, log=[CAUGHT, HOME]), "db": DB},
    "differs from POSTGRES_PASSWORD": {
        "web": serves(80, environment={"DB_URL": "postgres://app:other@db/shop"}),
        "db": DB | {"log": ['FATAL:  password authentication failed for user "app"'] * 3},
    },
    "/data has .keep": {
        "db": fails('error: directory "/data" exists but is not empty', volumes=["./d:/data"]),
        "files": {"d": None, "d/.keep": ""},
    },
    "cannot open /x/a.db": {"web": uses("sqlite:////x/a.db", "Error: unable to open database file")},
    "without its prefix": nginx(HOME, request("GET /api/a", 404)) | {"api": {"log": [request("GET /a", 404)]}},
    "pass Upgrade on": nginx(HOME, request("GET /ws", 426)),
    "not collected": nginx(HOME, request("GET /static/admin/a.css", 404)),
    "read timeout": nginx(*proxy("upstream timed out while reading", "api:5000")["log"], request("GET /", 504)),
    "refuses forms": {"web": {"log": ["Forbidden (http://localhost:81 does not match any trusted origins.)"]}},
    "no location passes /api on to api": nginx(HOME, request("POST /api/login", 405, 157)),
    "takes GET /api/users for a static file": nginx(HOME, *not_found("/api/users")),
    "where it has no mount": nginx(HOME, *not_found("/static/a.css")),
    "a single-page application": nginx(HOME, request("GET /main.js", 200), *not_found("/users/7")),
    "welcome page": nginx(request("GET /", 200, 615), volumes=["./site:/var/www/html"]),
    "client_max_body_size": nginx(HOME, TOO_LARGE, request("POST /f", 413)),
    "an underscore": {"web": {"log": [HOST.format("my_web", "The domain name provided is not valid")]}},
    "allowed hosts": {"web": {"log": [HOST.format("web", "You may need to add it")]}},
    "speaks fastcgi": {
        "web": {"log": [*proxy("reset by peer", "php:9000")["log"], request("GET /", 502)]},
        "php": serves(9000, image="php:8-fpm"),
    },
    "inside kombu, celery": raises("TypeError: unhashable type: 'Redis'", "celery", *["kombu"] * 4),
    "code 1: TypeError: unhashable": raises("TypeError: unhashable type: 'Redis'", "", *["kombu"] * 4),
    "code 1: TypeError: 'NoneType'": raises("TypeError: 'NoneType' object is not iterable", *["kombu"] * 5),
    "of b lacks what a expects": raises("ImportError: cannot import name 'x' from 'b' (/site-packages/b/x.py)", "a"),
    "code 1: ImportError": raises("ImportError: cannot import name 'x' from 'b' (/app/b.py)", ""),
    "version of Python": raises("AttributeError: module 'collections' has no attribute 'Mapping'", "", "jwt"),
    "version of Node.js": {"web": fails("/app/node_modules/a/x.js:3", "SyntaxError: Unexpected token '?'")},
    "secret key, but its secrets are: none": {"web": absent("/run/secrets/key")},
    "puts a.yml elsewhere": {"web": absent("/etc/a.yml", volumes=[".:/app"]), "files": {"a.yml": ""}},
    "that api has": {"web": absent("/out/a.csv"), "api": {"volumes": ["data:/out"]}},
    "letter case": {"web": absent("/app/a.yml", volumes=[".:/app"]), "files": {"A.yml": ""}},
    "only its sample": {"web": absent("/app/a.yml", volumes=[".:/app"]), "files": {"a.example.yml": ""}},
    "not updated by a build": {"web": absent("/app/a.js", build=".", volumes=["data:/app"]), "files": SOURCES},
    "nor its plain image": {"web": fails("sh: 1: vite: not found", image="node", volumes=[".:/app"]), "files": SOURCES},
    "replaces or removes /out": {"web": fails("Error: EBUSY: resource busy, rmdir '/out'", volumes=["data:/out"])},
    "api runs on the same files": {
        "web": fails("Unable to lock ./ibdata1", volumes=["data:/data"]),
        "api": {"volumes": ["data:/data"]},
    },
    "left from an earlier run": {"web": fails("A server is already running. Check /app/server.pid.", "Exiting")},
    "'nginx' puts the server": ends(command="nginx"),
    "'&' puts the server": ends(command="sh -c 'serve &'", restart="always"),
    "it has no command": ends(image="ubuntu"),
    "one list item": {"web": fails("exec: npm start: not found", command=["npm start"])},
    "a shell's syntax": {"web": fails("exec: A=1: not found", command="A=1 serve")},
    "gets sh as an argument": {"web": fails('Error: unknown command "sh"', command="sh -c serve")},
    "PORT is empty": {"web": fails('  int(env["PORT"])', "ValueError: invalid literal: ''", environment=["PORT="])},
    "port in DATABASE_URL is empty": {"web": uses("postgres://:@db:/", "ValueError: invalid literal: ''")},
    "the variable HOSTS": {"web": fails('  os.getenv("HOSTS").split()', "AttributeError: 'NoneType' object has no")},
    "want of a variable": {"web": fails("Error: getaddrinfo ENOTFOUND undefined")},
    "or a separator": {"web": fails("ValueError: invalid literal: '80,'", environment=["PORT=80,"])},
    "init script 1.sql fails": {"db": fails("running /docker-entrypoint-initdb.d/1.sql", "ERROR 1064 (42) at line 1")},
    "command of cache sets one": {"web": fails("Error: NOAUTH"), "cache": {"command": "redis-server --requirepass x"}},
    "before migrate had finished": {"web": fails("Error: no such table: a"), "migrate": {"code": 0}},
    "network_mode: host": {"web": fails("Error: getaddrinfo ENOTFOUND db", network_mode="host"), "db": serves(80)},
    "newer ones have mongosh": checks("mongo", "sh: 1: mongo: not found"),
    "without a shell": checks(["CMD", "ping", "$$HOST"], "bad address"),
    "an option has no value": checks("pg_isready -U $UNSET", "option requires an argument -- 'U'"),
    "is in conf.d": {"web": fails('[emerg] "events" directive is not allowed here in /etc/nginx/conf.d/a.conf:1')},
}
HEALTHY = {
    "a second address": {"web": serves(80, log=[CAUGHT, "Connected to db", HOME]), "db": DB},
    "the server's own 405": nginx(HOME, request("POST /api/login", 405, 31)),
    "a POST to a page": nginx(HOME, request("POST /", 405, 157)),
    "one missing file": nginx(request("GET /static/b.css", 200), *not_found("/static/a.css")),
    "one upload too large": nginx(*[request("POST /f", 200)] * 9, TOO_LARGE, request("POST /f", 413)),
    "a site with pages": nginx(HOME, request("GET /a.js", 200), request("GET /about", 200), *not_found("/old")),
    "a site without scripts": nginx(HOME, *not_found("/old")),
    "a bare nginx": nginx(request("GET /", 200, 615)),
    "a stranger's host": {"web": {"log": [HOME, HOST.format("other.test", "")]}},
}


@pytest.mark.slow
@pytest.mark.parametrize("expected", BROKEN)
def test_the_cause_is_named(tmp_path, expected):
    [cause] = causes(analyzed(tmp_path, **BROKEN[expected]))
    assert expected in cause


@pytest.mark.parametrize("name", HEALTHY)
def test_a_refusal_alone_is_no_finding(tmp_path, name):
    assert causes(analyzed(tmp_path, **HEALTHY[name])) == []


def test_an_error_without_a_word_of_failure_is_shown(tmp_path):
    [finding] = diagnose(analyzed(tmp_path, web=fails("No config")))
    assert [one.text for one in finding.evidence if one.source == "log"] == ["No config"]


def test_one_failed_write_counts_if_the_owner_forbids_it(tmp_path):
    state = analyzed(tmp_path, web={"log": ["Could not create /data/a", HOME], "volumes": ["data:/data"]})
    denied, allowed = (replace(state, access={(WEB, "/data/a"): Access("/data", 9, 0, 0o775, bits)}) for bits in (5, 7))
    assert "user 9 may not write to /data, which belongs to root with mode 775" in causes(denied)[0]
    assert causes(allowed) == causes(state) == []


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_a_path_is_judged_by_its_last_folder_and_no_link_is_followed(tmp_path):
    for name, mode in (("root", 0o755), ("root/data", 0o775), ("root/own", 0o700), ("root/own/all", 0o777)):
        (tmp_path / name).mkdir()
        (tmp_path / name).chmod(mode)
    (tmp_path / "root/link").symlink_to(tmp_path)
    (tmp_path / "status").write_text(f"Uid:\t{os.getuid() + 9}\nGid:\t{tmp_path.stat().st_gid}\nGroups:\n")
    (tmp_path / "uid_map").write_text(f"0 {os.getuid()} 100\n")
    assert access_of(tmp_path, "/data/a/b") == Access("/data", 9, 0, 0o775, 7)
    assert access_of(tmp_path, "/own/all") == Access("/own", 9, 0, 0o700, 0)
    assert access_of(tmp_path, "/link/status") is access_of(tmp_path, "/../status") is None


def test_routine_notes_are_left_out_for_a_whole_project(tmp_path):
    web = serves(80, ports=["80:80", "443:443"], log=[HOME, *not_found("/favicon.ico")])
    state = replace(analyzed(tmp_path, web=web, seed={"code": 0}, worker={"code": 0}), ports={(WEB, 443): "closed"})
    assert [note.service for note in notes(state, ObjectRef(PROJECT_KIND, "shop", "shop"))] == ["worker"]
    assert len(notes(state, ObjectRef("Deployment", "shop", "web"))) == 2


@pytest.mark.parametrize("sequel", ["  code: 'ENOENT',", "make: *** [run] Error 1"])
def test_the_message_is_quoted_and_not_what_follows_it(sequel):
    assert key_line(["Error: ENOENT: open 'a'", sequel])[0] == "Error: ENOENT: open 'a'"


@pytest.mark.parametrize(
    ("options", "absent", "is_harm"),
    [("", 'role "root"', False), ("-U $$POSTGRES_USER", 'database "app"', False), ("-U app", 'role "app"', True)],
)
def test_the_login_of_a_passing_pg_isready_is_harmless_at_any_pace(tmp_path, options, absent, is_harm):
    state = project(tmp_path, db=DB | {"healthcheck": {"test": f"pg_isready {options}", "interval": "2s"}})
    records = parse_records((NOW - age, f"FATAL:  {absent} does not exist") for age in (12, 8, 5, 1))
    assert analyze(records, run_of(state, apps(state)[0].container)).shows_harm == is_harm
