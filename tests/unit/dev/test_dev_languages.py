"""Dockerfiles for projects that have none, and which folders of a repository get one."""

import asyncio
import json
import random
import subprocess
import sys

import pytest

from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.languages import generate_dockerfile
from sextant._tools.project.sources.project import BuildKind, Source
from tests.support.peers import needs_peer

MAIN = "package main\nfunc main() {}"
GO = {"go.mod": "module x/shop\ngo 1.22.3", "main.go": MAIN}
SERVER = {"package.json": {"scripts": {"start": "node server.js"}}, "server.js": "app.listen(process.env.PORT || 4000)"}
VITE = {"package.json": {"scripts": {"dev": "vite", "build": "vite build"}}, "index.html": ""}
PYTHON = {"requirements.txt": "", "app.py": ""}
JAVA_MAIN = "package a.b;\nclass App { public static void main(String[] a) {} }"
JAR_IMAGE = {"pom.xml": "", "src/main/App.java": JAVA_MAIN, "Dockerfile": "FROM a\nARG JAR=target/*.jar\nCOPY $JAR /"}
BOOT = (
    "<parent><artifactId>spring-boot-starter-parent</artifactId><version>3.3.0</version></parent>"
    "org.springframework.boot spring-boot-starter-web spring-boot-maven-plugin"
)


def fill(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return root


def below(folder, files):
    return {f"{folder}/{name}": content for name, content in files.items()}


def parsed(root, files, target=""):
    return Dockerfile(root, text=generate_dockerfile(fill(root, files), target).text)


def sources(root):
    project = asyncio.run(read_project(DevOptions(root, "root"), "default"))
    return " ".join(f"{source.name}:{source.kind.name.lower()}" for source in project.sources)


@pytest.mark.parametrize(
    ("package", "files", "command", "port"),
    [
        (SERVER["package.json"], SERVER, "node server.js", 4000),
        ({}, {"index.js": "app.listen(5000, done)"}, "node ./index.js", 5000),
        ({"scripts": {"start": "node a"}}, {"a.js": "app.listen(config.port)"}, "node a", 0),
        ({"scripts": {"dev": "vite"}}, {}, "npm run dev -- --host 0.0.0.0 --port 5173", 5173),
        ({"scripts": {"dev": "vite --port 3001 --host"}}, {"yarn.lock": ""}, "yarn run dev", 3001),
        (
            {"scripts": {"dev": "next dev --turbopack", "start": "next start"}},
            {"pnpm-lock.yaml": ""},
            "pnpm run dev --hostname 0.0.0.0 --port 3000",
            3000,
        ),
        ({"scripts": {"start": "node dist/a.js", "dev": "tsx watch a.ts", "build": "tsc"}}, {}, "npm run dev", 0),
        ({"scripts": {"start": "node dist/a.js", "build": "tsc"}}, {}, "node dist/a.js", 0),
        ({"scripts": {"start": "node server.js", "dev": "vite"}}, SERVER, "node server.js", 4000),
    ],
)
def test_how_a_node_package_starts(tmp_path, package, files, command, port):
    dockerfile = parsed(tmp_path, files | {"package.json": package})
    assert (dockerfile.command(), dockerfile.exposed_port()) == (command, port)


@pytest.mark.parametrize(
    ("files", "image"),
    [
        (SERVER | {".nvmrc": "\ufeffv18.17.0\r\n"}, "node:18"),
        (SERVER | {".nvmrc": "lts/Iron"}, "node:20"),
        (SERVER | {".tool-versions": "ruby 3\nnodejs 24.1.0"}, "node:24"),
        (SERVER | {"package.json": {"engines": {"node": ">=14 <21"}}}, "node:20"),
        (SERVER | {"package.json": {"engines": {"node": "^16.13 || 18.x"}}}, "node:18"),
        (SERVER | {".nvmrc": "$(id)\nRUN id"}, "node:26"),
        (SERVER | {".nvmrc": "lts/lithium"}, "node:26"),
        (SERVER | {"package.json": {"engines": {"node": ">=20 <25"}}}, "node:24"),
        (GO | {"go.mod": "module a"}, "golang:1.27"),
        ({"pom.xml": "<project/>", "src/main/App.java": JAVA_MAIN}, "maven:3-eclipse-temurin-25"),
        (GO, "golang:1.22"),
        (GO | {"go.mod": "module a\r\ngo 1.23\r\ntoolchain go1.25.1\r\n"}, "golang:1.25"),
        ({"pom.xml": "<java.version>1.8</java.version>", "src/main/App.java": JAVA_MAIN}, "maven:3-eclipse-temurin-8"),
        ({"pom.xml": BOOT, ".sdkmanrc": "java=21.0.2-tem", "src/main/App.java": JAVA_MAIN}, "eclipse-temurin:21-jre"),
        ({"build.gradle": "sourceCompatibility = '11'", "src/main/App.java": JAVA_MAIN}, "gradle:8-jdk11"),
        ({"public/index.html": ""}, "nginx:stable"),
    ],
)
def test_the_version_comes_from_the_projects_files(tmp_path, files, image):
    assert image in parsed(tmp_path, files).images()


@pytest.mark.parametrize(
    ("files", "text"),
    [
        ({"yarn.lock": "# a\n__metadata:\n"}, "--force @yarnpkg/cli-dist@4\n"),
        ({"pnpm-lock.yaml": "lockfileVersion: '6.0'"}, "--force pnpm@8\n"),
        ({"package.json": {"packageManager": "pnpm@9.1.0+sha512.ab"}}, "--force pnpm@9.1.0\n"),
        ({"package.json": {"scripts": {"start": "nodemon server.js"}}}, "--force nodemon\n"),
        ({"package-lock.json": ""}, "COPY package.json package-lock.json ./\n"),
    ],
)
def test_node_tools(tmp_path, files, text):
    assert text in parsed(tmp_path, SERVER | files).text


def test_a_workspace_has_an_image_for_each_application(tmp_path):
    api = SERVER | {"package.json": SERVER["package.json"] | {"dependencies": {"shared": "*"}}}
    library = {"package.json": {"name": "shared", "types": "a", "scripts": {"dev": "tsx a", "build": "tsc"}}}
    root = {"package.json": {"workspaces": ["apps/*", "libs/*"], "scripts": {"dev": "turbo dev"}}}
    fill(tmp_path, root | below("apps/api", api) | below("apps/web", VITE) | below("libs/shared", library))
    assert sources(tmp_path) == "web:generated api:generated"
    generated = generate_dockerfile(tmp_path, "apps/api")
    assert generated.text.endswith("RUN cd libs/shared && npm run build\nWORKDIR /srv/app/apps/api\n")
    names = ("apps/api/server.js", "apps/api/package.json", "libs/shared/a.ts")
    assert [bool(generated.rebuilt_for.fullmatch(name)) for name in names] == [False, True, True]


def test_of_several_go_servers_the_makefiles_is_chosen(tmp_path):
    server = MAIN + '\nhttp.ListenAndServe(":8090", nil)'
    files = {"go.mod": "module a", "cmd/a/main.go": server, "cmd/b/main.go": server, "cmd/shopd/main.go": MAIN}
    files |= {"cmd/migrate/main.go": MAIN, "Makefile": "ENTRY ?= shopd\nup:\n\tgo run ./cmd/migrate"}
    assert "./cmd/shopd\n" in parsed(tmp_path, files).text


def test_the_go_program_that_serves_is_chosen(tmp_path):
    server = MAIN + '\nhttp.ListenAndServe(":8090", nil)'
    files = {"go.mod": "module a", "cmd/import/main.go": MAIN, "cmd/shopd/main.go": server, "views/a.html": ""}
    dockerfile = parsed(tmp_path, files | {"gen.go": "//go:build ignore\n" + MAIN})
    assert "./cmd/shopd\n" in dockerfile.text
    assert dockerfile.exposed_port() == 8090
    assert dockerfile.text.count("COPY") == 4  # the views too
    assert generate_dockerfile(tmp_path).notes == (
        "the program in cmd/shopd is run; --target names another: cmd/import",
    )
    assert "./cmd/import\n" in generate_dockerfile(tmp_path, "import").text


@pytest.mark.parametrize(
    ("files", "goal", "command", "port"),
    [
        (
            {"pom.xml": BOOT, "src/main/resources/application.yml": "server:\r\n  port: ${PORT:9000}"},
            " package ",
            "java -jar /srv/app/app.jar",
            9000,
        ),
        ({"pom.xml": ""}, "dependency:copy-dependencies", "java -cp /srv/app/classes:/srv/app/dependency/* a.b.App", 0),
        ({"pom.xml": "quarkus-maven-plugin quarkus-rest", ".dockerignore": "*"}, "package", "quarkus-run.jar", 8080),
        (
            {
                "pom.xml": f"<packaging>pom</packaging><module>api</module>{BOOT}",
                "api/pom.xml": "",
                "api/src/main/A.java": JAVA_MAIN,
            },
            "--projects api --also-make package",
            "app.jar",
            8080,
        ),
        (
            {
                "build.gradle.kts": 'id("org.springframework.boot")',
                "gradlew": "\r\n",
                "gradle/wrapper/gradle-wrapper.jar": "",
            },
            "gradlew && bash gradlew",
            "app.jar",
            0,
        ),
    ],
)
def test_how_a_java_project_is_packaged(tmp_path, files, goal, command, port):
    dockerfile = parsed(tmp_path, files | {"src/main/java/a/b/App.java": JAVA_MAIN})
    assert goal in dockerfile.text
    assert dockerfile.command().endswith(command)
    assert dockerfile.exposed_port() == port
    assert not DockerIgnore(tmp_path, generate_dockerfile(tmp_path).ignored).excludes(tmp_path / "src/main")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (PYTHON | VITE, "root:python"),
        (GO | VITE, "root:generated"),
        (SERVER | {"requirements.txt": "mkdocs"}, "root:generated"),
        (below("backend", PYTHON) | below("frontend", VITE), "frontend:generated backend:python"),
        (
            below("server", SERVER)
            | below("client", VITE)
            | {"package.json": {"scripts": {"start": "cd server && x"}}},
            "client:generated server:generated",
        ),
        (below("api", PYTHON) | {"index.html": "", "coverage/index.html": ""}, "api:python"),
        (GO | {"docker/Dockerfile": "FROM a", "cmd/a/Dockerfile": "FROM a\nCOPY go.mod ."}, "root:generated"),
        (SERVER | {"db/Dockerfile": "FROM postgres"}, "root:generated db:dockerfile"),
        ({"go.mod": "module library", "api/Dockerfile": "FROM a"}, "api:dockerfile"),
        (SERVER | {"compose.yaml": "services: {db: {image: postgres}}"}, "root:generated"),
        (SERVER | {"compose.yaml": "services: {a: {image: node, volumes: ['.:/app']}}"}, ""),
        (JAR_IMAGE, "root:generated"),
        (JAR_IMAGE | {"target/a.jar": ""}, "root:dockerfile"),
        (JAR_IMAGE | {"Dockerfile": "FROM a\nRUN mvn package\nARG JAR=target/a.jar"}, "root:dockerfile"),
        (below("complete", GO) | below("initial", GO), "complete:generated"),
        (below("api", GO) | below("final", GO), "api:generated final:generated"),
    ],
)
def test_what_is_built_of_a_mixed_repository(tmp_path, files, expected):
    assert sources(fill(tmp_path, files)) == expected


@pytest.mark.parametrize(
    ("files", "cause"),
    [
        ({"go.mod": "", "a.go": "package a"}, "without a main package"),
        ({"main.go": MAIN}, "go mod init"),
        ({"package.json": {"main": "index.js"}, "index.js": ""}, "add a script 'start'"),
        ({"package.json": "{,}"}, "package.json: Expecting"),
        ({"pom.xml": ""}, "without a main class"),
        (VITE | {"composer.json": ""}, "is a PHP project"),
        (below("frontend", VITE) | {"Gemfile": ""}, "is a Ruby project"),
        (VITE | {"requirements.txt": ""}, "cannot tell how to start this Python project"),
        ({f"part{number}/{name}": GO[name] for number in range(7) for name in GO}, "holds 7 projects"),
        ({"README.md": ""}, "has no Dockerfile"),
    ],
)
def test_a_folder_that_cannot_be_built_is_told_why(tmp_path, files, cause):
    with pytest.raises(DevError, match=cause) as refusal:
        sources(fill(tmp_path, files))
    assert "sextant init" not in str(refusal.value)


@needs_peer("git")
def test_secrets_stay_out_and_committed_defaults_go_in(tmp_path):
    fill(tmp_path, SERVER | {".env": "A=1", ".env.local": "B=2", ".npmrc": "//a/:_authToken=abc", "tls/a.key": ""})
    for words in (["init", "-q"], ["add", ".env"]):
        subprocess.run(["git", "-C", tmp_path, *words], check=True)
    generated = generate_dockerfile(tmp_path)
    ignore = DockerIgnore(tmp_path, generated.ignored)
    names = (".env", ".env.local", ".npmrc", "tls/a.key", "node_modules/a", ".git/config")
    assert [name for name in names if not ignore.excludes(tmp_path / name)] == [".env"]
    assert len(generated.notes) == 3
    generated = generate_dockerfile(fill(tmp_path, {".dockerignore": ".env"}))
    assert DockerIgnore(tmp_path, generated.ignored).excludes(tmp_path / ".env"), "the project's own rule wins"


@pytest.mark.slow
def test_no_text_of_a_repository_becomes_an_instruction(tmp_path):
    chance = random.Random(1)
    for number in range(60):
        noise = "".join(chance.choices(["\nLABEL a=b\n", '"', "\\", "$(x)", " ", "\r", "1", "`", ";", "a"], k=5))
        package = {"packageManager": f"pnpm@9{noise}", "engines": {"node": noise}, "main": noise}
        files = chance.choice(
            [
                {"package.json": package, "Procfile": f"web: a{noise}", ".nvmrc": noise, f"{noise}.key": ""},
                {"go.mod": f"module {noise}\ngo 1.22{noise}", f"cmd/a{noise}/main.go": MAIN},
                {"pom.xml": "", f"src/main/A{noise}.java": JAVA_MAIN, ".java-version": noise},
            ]
        )
        try:
            dockerfile = parsed(tmp_path / str(number), files)
        except DevError as refusal:
            assert "cannot be written into a Dockerfile" in str(refusal)  # noqa: PT017 - either outcome is right
            continue
        steps = [step for stage in dockerfile.stages for step in stage.instructions]
        assert not [
            step for step in steps if step.keyword == "LABEL" or (step.keyword != "CMD" and "$(x)" in str(step))
        ]


def test_a_site_is_not_reached_at_its_base_images_port(tmp_path):
    assert "ENV PORT=8080\nEXPOSE 8080\n" in parsed(tmp_path, {"index.html": ""}).text
    process = {"ExposedPorts": {"80/tcp": {}, "8080/tcp": {}}, "Env": ["PORT=8080"]}
    assert Artifact(Source("a", tmp_path, BuildKind.GENERATED), None, process, {}, None).ports == [8080]


def test_a_link_out_of_the_project_is_not_read(tmp_path):
    fill(tmp_path, below("app", SERVER) | {"outside": "18"})
    (tmp_path / "app/.nvmrc").symlink_to(tmp_path / "outside")
    assert "node:26" in parsed(tmp_path / "app", {}).images()


OWN_PYTHON = "{}.{}".format(*sys.version_info)


@pytest.mark.parametrize(
    ("files", "version", "reason"),
    [
        ({"runtime.txt": "python-3.6.4"}, "3.6", "runtime.txt names"),
        ({".python-version": "3.8.2\n", "requirements.txt": "numpy==1.0"}, "3.8", ".python-version names"),
        ({"pyproject.toml": "project.requires-python = '>=3.8,<3.10'"}, "3.9", "it requires Python"),
        ({"requirements.txt": "Pillow==8.3.2 \\\n  --hash=sha256:0\nnumpy"}, "3.10", "pillow==8.3.2 is not made"),
        ({"requirements.txt": "numpy<1.19.3\npandas==1.3.5"}, "3.8", "numpy<1.19.3 is not made"),
        ({"requirements.txt": "Django==1.10.*"}, "3.6", "django==1.10.* is not made"),
        ({"requirements.txt": "psycopg2"}, "3.15", "psycopg2 is compiled"),
        ({"Procfile": "web: ./migrate && gunicorn a:b"}, "3.15", "its Procfile needs a shell"),
    ],
)
def test_a_python_project_that_needs_another_python_gets_its_image(tmp_path, files, version, reason):
    assert parsed(tmp_path, PYTHON | files).images() == [f"python:{version}"]
    assert reason in generate_dockerfile(tmp_path).notes[0]
    assert sources(tmp_path) == "root:generated"


@pytest.mark.parametrize(
    "files",
    [
        {".python-version": OWN_PYTHON},
        {"Pipfile": "[requires]\npython_version = '3.9'"},
        {"requirements.txt": "numpy>=1.0,<99\npillow==6.0; python_version < '3'"},
    ],
)
def test_other_python_projects_keep_sextants_own_python(tmp_path, files):
    assert sources(fill(tmp_path, PYTHON | files)) == "root:python"


@pytest.mark.parametrize("line", ["-r ../base.txt", "-e ../shared"])
def test_requirements_above_the_folder_keep_sextants_own_python(tmp_path, line):
    api = PYTHON | {".python-version": "3.8", "requirements.txt": line}
    fill(tmp_path, below("api", api) | {"base.txt": "", "shared/README": ""})
    assert sources(tmp_path) == "api:python"


def test_the_name_of_an_included_requirements_file_reaches_no_shell(tmp_path):
    fill(tmp_path, PYTHON | {".python-version": "3.8", "requirements.txt": "-r requirements\n-r a;b"})
    with pytest.raises(DevError, match="'a;b' cannot be written"):
        generate_dockerfile(tmp_path)


def test_a_python_image_installs_the_locked_versions_and_syncs_only_sources(tmp_path):
    project = {"Pipfile": "packages.a = {version = '>1', os_name = \"== 'nt'\"}", "app.py": ""}
    project["Pipfile"] += "\n[requires]\npython_version = '3.8'"
    steps = parsed(tmp_path, project | {"env/pyvenv.cfg": ""}).stages[0].instructions
    script = next(step.arguments for step in steps if "pip install" in step.arguments).replace("/tmp/", "")
    subprocess.run(["sh", "-c", script.partition("&& pip install")[0]], cwd=tmp_path, check=True)
    assert (tmp_path / "requirements").read_text() == "a>1 ; (os_name == 'nt')\n"
    generated = generate_dockerfile(tmp_path)
    assert generated.rebuilt_for.fullmatch("Pipfile")
    assert not generated.rebuilt_for.fullmatch("app.py")
    assert "env" in generated.ignored


def test_a_python_service_with_an_image_of_its_own_is_still_built_beside_a_node_project(tmp_path):
    fill(tmp_path, SERVER | below("api", PYTHON | {"runtime.txt": "3.8"}))
    assert sources(tmp_path) == "root:generated api:generated"


@pytest.mark.parametrize(
    ("copy", "files", "copied"),
    [
        ("ADD target/a-1.jar a.jar", {}, "/src/target/a-1.jar a.jar"),
        ("ARG JAR=./target/*.jar\r\nCOPY --chown=1 ${JAR} a.jar", {}, "--chown=1 /src/${JAR} a.jar"),
        ("COPY api/target/a.jar .", {"pom.xml": "<module>api</module>", "api/pom.xml": ""}, "/src/api/target/a.jar ."),
        ("COPY target/a.jar .", {"target/a.jar": ""}, ""),
        ("COPY target/a.jar .", {".dockerignore": "*\n!target"}, ""),
    ],
)
def test_a_compose_build_gets_a_stage_for_the_archive_that_it_lacks(tmp_path, copy, files, copied):
    project = {"compose.yaml": "services: {web: {build: .}}", "Dockerfile": f"ARG V=8\nFROM jre:$V\n{copy}\nCMD run"}
    fill(tmp_path, JAR_IMAGE | project | files)
    source = asyncio.run(read_project(DevOptions(tmp_path, "root"), "default")).sources[0]
    assert bool(source.dockerfile_text) == bool(copied)
    if copied:
        dockerfile = Dockerfile(tmp_path, text=source.dockerfile_text)
        assert dockerfile.images() == ["jre:8", "maven:3-eclipse-temurin-25"]
        assert str(dockerfile.stages[1].instructions[-2]) == f"COPY --from=sextant-archive {copied}"
        assert dockerfile.destinations("src/main/App.java", "/") is None


@pytest.mark.parametrize("setting", ["ports: ['${PORT}:${PORT}']", "env_file: .env", "user: '${NAME:?}'"])
def test_a_compose_file_that_lacks_its_env_file_names_the_sample(tmp_path, setting):
    fill(tmp_path, {"compose.yaml": f"services: {{web: {{image: a, {setting}}}}}", "env-example": "PORT=1"})
    with pytest.raises(DevError, match=r"there is no \.env, but the sample env-example: 'cp \S*env-example \S*\.env'"):
        sources(tmp_path)


@pytest.mark.parametrize(
    "files",
    [
        SERVER,
        {"go.mod": "module a", "main.go": "package main\nfunc main() {}"},
        {"app.py": "", "requirements.txt": "", ".python-version": "3.9"},
        {"pom.xml": "<project><parent><artifactId>spring-boot-starter-parent</artifactId></parent></project>"}
        | {"src/main/java/A.java": "@SpringBootApplication class A { public static void main(String[] a) {} }"},
    ],
)
def test_a_program_may_write_in_and_beside_its_folder(tmp_path, files):
    steps = parsed(tmp_path, files).stages[-1].instructions
    last = {step.keyword: step.arguments for step in steps}
    [made] = [step.arguments for step in steps if step.arguments.startswith("mkdir -p ")]
    folder = last["WORKDIR"]
    assert {folder, folder.rpartition("/")[0]} <= set(
        made.partition(f"chown {last['USER']} ")[2].partition("&&")[0].split()
    )
    assert made.endswith(f"ln -s {folder} /app")


@pytest.mark.parametrize(
    ("name", "is_data"),
    [
        ("dist/index.html", True),
        ("docs/swagger.json", True),
        ("_sql/1.sql", True),
        ("docs/a.md", False),
        ("NOTES.md", False),
        ("store/README.md", False),
        ("posts/a.md", True),
        ("testdata/a", False),
    ],
)
def test_a_go_module_gets_its_data_files(tmp_path, name, is_data):
    assert ("COPY --chown=65534" in parsed(tmp_path, GO | {name: ""}).text) == is_data


@pytest.mark.parametrize(
    ("dependency", "imported", "tomcat"),
    [
        ("<artifactId>jakarta.jakartaee-api</artifactId><version>${ee}</version>", "javax.servlet.Filter", 9),
        ("<artifactId>jakarta.jakartaee-web-api</artifactId>\n<version>8.0.0</version>", "java.util.List", 9),
        ("<artifactId>jakarta.servlet-api</artifactId><version>4.0.4</version>", "java.util.List", 9),
        ("<artifactId>jakarta.servlet-api</artifactId><version>6.0.0</version>", "javax.sql.DataSource", 10),
        ("<artifactId>jakarta.jakartaee-api</artifactId><version>${ee}</version>", "jakarta.servlet.Filter", 10),
    ],
)
def test_a_web_archive_gets_the_tomcat_of_its_servlet_api(tmp_path, dependency, imported, tomcat):
    pom = f"<packaging>war</packaging><java.version>17</java.version>{dependency}"
    files = {"pom.xml": pom, "src/main/java/A.java": f"import {imported};"}
    assert parsed(tmp_path, files).base_image() == f"tomcat:{tomcat}-jre17"
