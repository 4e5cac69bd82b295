"""Compose projects for the tests of ``sextant._tools.project.compose_file``, as mappings from file name to text.

``compose_projects.json`` records what ``docker compose config`` prints for each of ``VALID``. To record it again, run
``python -m tests.support.compose_projects`` with the peers installed.
"""

import json
import subprocess
import tempfile
from pathlib import Path

from sextant._tools.project.compose_file.loading import find_compose_files, load_model
from sextant._tools.project.sources.boundary import Boundary
from tests.support.peers import peer

RECORDED = Path(__file__).with_suffix(".json")
ENVIRONMENT = {"HOME": "/home/user", "FROM_SHELL": "shell", "EMPTY": ""}

_SHORT_SYNTAX = r"""
version: "2.4"
x-common: &common {restart: always, init: false, tty: "yes", read_only: false}
services:
  web:
    <<: *common
    build: {args: [A=1, FROM_SHELL, MISSING], target: dev, ssh: [default], additional_contexts: [lib=../lib]}
    command: sh -c 'echo "$$(date)"' "a\"b" c\ d "" "e\tf"
    entrypoint: []
    environment: {VERSION: 1.10, QUIET: no, LOUD: True, MODE: 0644, BIG: 1e7, MISSING: , FROM_SHELL: }
    ports: [80, "127.0.0.1:8001:8000", 53:53/UDP, 9-11:99-101, 7000-7005:70, "[::1]::81", {target: 1, published: 2}]
    expose: [3000, 4000-4002/udp]
    volumes: [./src/:/app/, "data:/data:ro,nocopy", /cache, "~/.ssh:/ssh:z,rshared", {type: tmpfs, target: /t}]
    tmpfs: /run
    secrets: [token, {source: token, target: other, mode: 0440, uid: "1"}]
    configs: [motd]
    links: ["db:database"]
    extra_hosts: ["b:10.0.0.2", "a=[::1],10.0.0.1"]
    healthcheck: {test: curl localhost, interval: 90s, timeout: 1500ms, start_period: 1d, retries: "3"}
    mem_limit: 1.5g
    shm_size: 64MB
    cpus: "0.5"
    ulimits: {nproc: 100, nofile: {soft: 1, hard: 2}}
    devices: [/dev/fuse]
    dns: 10.0.0.53
    pre_start: [{command: migrate}]
    image: shop
    blkio_config: {device_read_bps: [{path: /dev/a, rate: 1mb}]}
    labels: [a=b, c]
    develop:
      watch:
        - {path: src, action: sync, target: /app, ignore: "*.pyc"}
        - {path: etc, action: sync+exec, target: /etc, exec: {command: kill -HUP 1}}
  db:
    image: postgres
    networks: {back: {aliases: [sql]}}
    depends_on: {job: {condition: service_completed_successfully}}
    deploy: {replicas: 0, resources: {limits: {memory: 50M, cpus: 0.25}}}
  job: {image: a, network_mode: "service:base", volumes_from: ["lender:ro"], command: make && make test}
  base: {image: a, pull_policy: if_not_present, stop_grace_period: 0s}
  lender: {image: a, build: {context: "https://example.test/a.git#main", dockerfile_inline: FROM a}}
networks: {back: {external: {name: outside}}, unused: }
volumes: {data: , unused: }
secrets: {token: {file: token.txt}}
configs: {motd: {content: "hello $FROM_SHELL"}}
"""

VALID = {
    "short syntax": {"compose.yaml": _SHORT_SYNTAX},
    "variables": {
        ".env": "TAG=15\nFROM_SHELL=file\nNAME=My.Shop\nCOMPOSE_PROFILES=tools, other\n",
        "a.env": "A=a\nB=file\nC=${B}-$TAG\nHIDDEN=1\nFROM_SHELL\nQ='$A'\nD=\"x\\ty\"\n",
        "b.env": "A=${A}b\n",
        "raw.env": 'RAW="$A" # b\n',
        "labels": "a=1\nb=2\n",
        "compose.yaml": """
name: ${NAME}
services:
  db:
    image: postgres:${TAG:-14}${EMPTY:+x}${NOBODY}
    env_file: [a.env, b.env, {path: absent.env, required: false}, {path: raw.env, format: raw}]
    environment: [B=own, HIDDEN, PROJECT=$COMPOSE_PROJECT_NAME, SHELL=$FROM_SHELL, "BRACE=${EMPTY:-a{b}"]
    label_file: labels
    labels: {b: 3, $TAG: key}
    depends_on: {debug: {condition: service_started, required: false}}
  tool: {image: a, profiles: [tools]}
  debug: {image: a, profiles: [debug], env_file: absent.env, volumes: ["undefined:/a"]}
""",
    },
    "override": {
        "docker-compose.yml": """
services:
  web:
    build: web
    command: [a, b]
    entrypoint: c
    environment: [A=1, B=2]
    labels: {a: 1, b: 2}
    ports: ["80:80", "81:81"]
    expose: [1]
    cap_add: [A]
    dns: [10.0.0.1]
    volumes: ["./a:/a", "./b:/b"]
    depends_on: {db: {condition: service_healthy, required: false}}
    logging: {driver: syslog, options: {a: b}}
    healthcheck: {test: [CMD, a], retries: 2}
  db: {image: a}
  gone: {image: a}
""",
        "docker-compose.override.yml": """
services:
  web:
    build: {target: dev}
    command: [c]
    entrypoint:
    environment: {B: 3, C: 4}
    labels: {a: !reset null}
    ports: ["81:81", "82:82"]
    expose: !reset []
    cap_add: [B, A]
    dns: !override [10.0.0.2]
    volumes: ["./c:/a:ro"]
    depends_on: {db: {condition: service_started}}
    logging: {driver: local}
    healthcheck: {test: [CMD, b]}
  gone: !reset
---
services: {db: {image: b}}
""",
    },
    "in a subfolder": {
        ".env": "COMPOSE_FILE=docker/dev.yaml\nA=outer",
        "docker/.env": "A=inner\nB=inner-$A",
        "docker/dev.yaml": "services: {web: {build: .., environment: [A, B]}}",
    },
    "extends": {
        "compose.yaml": """
services:
  web: {extends: {file: common/base.yaml, service: app}, environment: [B=2], ports: !override ["81"]}
  worker: {extends: web, command: work, volumes: ["./own:/own"]}
""",
        "common/base.yaml": """
services:
  root: {build: ., env_file: a.env, ports: ["80"]}
  app: {extends: {service: root}, environment: {A: 1, B: 1}, volumes: ["./src:/src"]}
""",
        "common/a.env": "C=3",
    },
    "include": {
        ".env": "COMPOSE_FILE=main.yaml:more/second.yaml\nTAG=outer",
        "main.yaml": """
include: [db/compose.yaml, {path: [cache/a.yaml, cache/b.yaml], project_directory: ., env_file: cache/vars}]
services: {web: {image: a, depends_on: [db, cache]}}
""",
        "more/second.yaml": "services: {web: {volumes: ['./a:/a']}}",
        "db/compose.yaml": """
services: {db: {build: {target: a}, image: "db:$TAG-$OWN", environment: [OWN], volumes: ["data:/d", "./i:/i"]}}
volumes: {data: }
""",
        "db/.env": "TAG=inner\nOWN=own",
        "cache/a.yaml": "services: {cache: {image: a, volumes: ['./c:/c']}}",
        "cache/b.yaml": "services: {cache: {image: 'redis:$REDIS'}}",
        "cache/vars": "REDIS=7",
    },
}

# The attributes of a service `a`, or a whole file, and the message that follows the file's name.
INVALID = [
    ("imgae: a", "services.a: unknown key 'imgae'; did you mean 'image'?"),
    ("user: 1000", "services.a.user: must be a string: put it in quotes"),
    ("ports: 80", "services.a.ports: must be a list"),
    ("ports: ['1-3:1-2']", "services.a.ports[0]: '1-3:1-2' has port ranges of different lengths"),
    ("ports: ['1', '70000']", "services.a.ports[1]: '70000' is not a port"),
    ("ports: ['80/http']", "services.a.ports[0]: '80/http' has a protocol other than"),
    ("ports: ['localhost:1:1']", "services.a.ports[0].host_ip: 'localhost' does not appear to be"),
    ("environment: ", "services.a.environment: has no value"),
    ("environment: [A: b]", "services.a.environment[0]: must be a string such as NAME=VALUE"),
    ("environment: [A =b]", "services.a.environment[0]: the name 'A ' ends with a space"),
    ("volumes: ['data:/d']", "services.a.volumes: 'data' is not defined under the top-level key 'volumes'"),
    ("volumes: ['./a::ro']", "services.a.volumes[0]: './a::ro' is not [SOURCE:]TARGET[:OPTIONS]"),
    ("volumes: [{target: /a}]", "services.a.volumes[0]: the key 'type' is required"),
    ("volumes: [/a], tmpfs: /a", "services.a: mounts /a more than once"),
    ("networks: [back]", "services.a.networks: 'back' is not defined"),
    ("networks: [default], network_mode: host", "services.a: cannot have both"),
    ("secrets: [token]", "services.a.secrets: 'token' is not defined"),
    ("depends_on: [b]", "services.a: depends on the undefined service 'b'"),
    ("depends_on: [a]", "services.a.depends_on: dependency cycle: a -> a"),
    ("depends_on: {a: {condition: up}}", "services.a.depends_on.a.condition: is 'up', but must be one of: service_"),
    ("healthcheck: {test: [curl]}", "services.a.healthcheck.test: must be a string, or a list that starts with"),
    ("healthcheck: {interval: 10}", "services.a.healthcheck.interval: 10 is not a duration"),
    ("mem_limit: lots", "services.a.mem_limit: 'lots' is not a size"),
    ("tty: maybe", "services.a.tty: must be true or false"),
    ("command: a'b", "services.a.command: cannot be split into words"),
    ("scale: 2, container_name: ab", "services.a: cannot have a 'container_name' and several replicas"),
    ("scale: 2, deploy: {replicas: 3}", "services.a: 'scale' and 'deploy.replicas' differ"),
    ("develop: {watch: [{path: a, action: sync}]}", "services.a: a rule in 'develop.watch' needs"),
    ("hostname: '${NOBODY:?set it}'", "services.a.hostname: the variable NOBODY is required: set it"),
    ("env_file: absent", "services.a.env_file: the env_file /project/absent does not exist"),
    ("extends: b", "services.a.extends: compose.yaml has no service 'b'"),
    ("extends: {file: compose.yaml, service: a}", "services.a.extends: forms a cycle"),
    ("extends: {file: b.yaml, service: a}", "services.a.extends: the Compose file /project/b.yaml does not exist"),
    ("services: {a: {}}\n", "services.a: has neither 'build' nor 'image'"),
    ("services: {a b: {image: a}}\n", "services: the name 'a b' does not match"),
    (
        "services: {a: {image: a, links: [b]}, b: {image: a, profiles: [p]}}\n",
        "services.a: depends on the service 'b',",
    ),
    ("include: [compose.yaml]\n", "include[0]: forms a cycle"),
    ("web: {image: a}\n", "expected a mapping 'services': Compose no longer reads version 1"),
    ("services: {}\nservices: {}\n", 'yaml: line 2: key "services" already set'),
    ("- a\n", "expected a mapping"),
    ("\n", "expected a mapping 'services'"),
]


def invalid_project(text):
    return {"compose.yaml": text if text.endswith("\n") else f"services: {{a: {{image: a, {text}}}}}"}


def write_project(parent, files, encode=str.encode):
    """Write ``files`` into a folder called ``project`` below ``parent``, and return it."""
    for name, text in files.items():
        (parent / "project" / name).parent.mkdir(parents=True, exist_ok=True)
        (parent / "project" / name).write_bytes(encode(text))
    return parent / "project"


def our_model(directory, files=()):
    boundary = Boundary.of(directory.parent)
    if files:
        return load_model(files, ENVIRONMENT, boundary)
    return load_model(find_compose_files(directory, ENVIRONMENT, boundary), ENVIRONMENT, boundary, found_in=directory)


def peer_document(directory, files=()):
    """Return what Compose prints, without its extensions and doubled dollar signs; or its message if it refuses."""
    command = [peer("docker-compose"), *(f"--file={file}" for file in files), "config", "--format=json"]
    result = subprocess.run(command, cwd=directory, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    if result.returncode:
        return result.stderr
    return {key: value for key, value in json.loads(result.stdout.replace("$$", "$")).items() if key[:2] != "x-"}


def portable(value, directory):
    """Return a document or message as it would be if ``directory`` were ``/project``."""
    return json.loads(json.dumps(value).replace(str(directory.parent), ""))


if __name__ == "__main__":
    documents = {}
    for title, project in VALID.items():
        with tempfile.TemporaryDirectory() as scratch:
            folder = write_project(Path(scratch).resolve(), project)
            documents[title] = portable(peer_document(folder), folder)
    RECORDED.write_text(json.dumps(documents, indent=1, sort_keys=True) + "\n")
