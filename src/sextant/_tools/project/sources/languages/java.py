"""The Dockerfile of a Maven or Gradle project. Its build files are searched as text, and nothing is executed."""

import posixpath
import re
from dataclasses import dataclass

from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._tools.project.sources.languages.folder import Folder, first_group
from sextant._tools.project.sources.languages.ports import port_instructions
from sextant._tools.project.sources.languages.template import (
    APP,
    NOBODY,
    GeneratedDockerfile,
    NotRunnableError,
    cache_mounts,
    choice_notes,
    choose_program,
    exec_form,
    lines,
    make_folders,
    plain,
)

_GRADLE_FILES = ("build.gradle", "build.gradle.kts")
MARKERS = ("pom.xml", *_GRADLE_FILES, "settings.gradle", "settings.gradle.kts")
_RELEASES = (8, 11, 17, 21, 25)
"""The long-term releases, for which every image that is used here exists."""
_BEFORE_TEMURIN = range(12, 17)
"""The releases whose JDK and JRE are AdoptOpenJDK's images."""
_MAVEN_TAGS = {12: "3-jdk-12", 13: "3-jdk-13", 14: "3-jdk-14", 15: "3-openjdk-15"}
_GRADLE_IMAGES = {
    "4.10": (8, 11),
    "5.6": (8, 11, 12),
    "6": (8, 11, 17),
    "7": (8, 11, 16, 17, 18, 19, 21),
    "8": (8, 11, 17, 19, 20, 21, 22, 23, 24),
    "9": (17, 21, 24, 25, 26),
}
"""The releases of Java in the tags ``gradle:VERSION-jdkRELEASE``."""
_FIRST_GRADLE = {8: (0,), 11: (5,), 17: (7, 3), 21: (8, 5), 25: (9, 1)}
"""The first version of Gradle that runs on each long-term release."""
_NOT_MODULES = re.compile(r"[._].*|src|target|build|buildSrc|build-logic|node_modules|examples?|samples?")
_HIDDEN = re.compile(r"\..*")
_COMMENT = re.compile(r"<!--.*?-->|^\s*//[^\n]*", re.DOTALL | re.MULTILINE)
_MAIN = re.compile(r"\bvoid\s+main\s*\(|^fun\s+main\s*\(", re.MULTILINE)
_VERSION = (
    r"(?:<(?:java\.version|maven\.compiler\.(?:release|target|source)|release|source|jdk\.version|jvmTarget)>\s*"
    r"""|JavaLanguageVersion\.of\(["']?|jvmToolchain\(|JavaVersion\.VERSION_|Compatibility\s*=\s*["']?)(?:1[._])?([0-9]+)"""
)
_BOOT_PLUGIN = re.compile(r"""(id\W+|plugin:\s*["'])org\.springframework\.boot["']|plugins\.spring\.?[bB]oot""")
_SPRING_WEB = re.compile(r"starter-(web|data-rest|jersey|tomcat|undertow|jetty|gateway|netflix-eureka-server)")
_ARCHIVE = r"(target|build/libs)/\S*\.[jw]ar"
_BUILDS_ITSELF = re.compile(r"^[^#\n]*(--from|\b(mvnw?|gradlew?) )", re.MULTILINE)
_WEB_IMPORT = re.compile(
    r"^\s*import\s+(?:static\s+)?(javax|jakarta)\.(?:servlet|ws\.rs|faces|websocket)\.", re.MULTILINE
)
_JAKARTA_8 = re.compile(
    r"jakarta\.(?:jakartaee-(?:web-)?api{0}8|servlet-api{0}4)\.".format(r"(?::|</artifactId>\s*<version>)")
)
"""The APIs of Jakarta EE 8, whose packages are still named ``javax``."""
_LARGEST = 'cp "$(ls -S {}/*.[jw]ar | head -n 1)" /out/{}'


@dataclass(frozen=True, slots=True)
class _Packaging:
    """The build tool's ``goals``, the shell command that ``collects`` their output in /out, and the image's command.

    Without a ``command`` the output is a web archive for Tomcat.
    """

    goals: str
    collects: str
    command: tuple[str, ...] = ("java", "-jar", f"{APP}/app.jar")


class _Build:
    """A Maven or Gradle build. ``modules`` has the text of each module's build file, by the module's folder."""

    def __init__(self, folder: Folder) -> None:
        self.folder, self.is_maven = folder, folder.has("pom.xml")
        names = folder.files(*(("pom.xml",) if self.is_maven else _GRADLE_FILES), skipped=_NOT_MODULES)
        texts = {posixpath.dirname(name) or ".": _COMMENT.sub("", folder.text(name)) for name in names}
        settings = folder.text(folder.first("settings.gradle", "settings.gradle.kts"))
        listing = "\n".join(re.findall(r"<module>[^<]*", "".join(texts.values()))) if self.is_maven else settings
        self.modules = {name: text for name, text in texts.items() if name == "." or name.split("/")[-1] in listing}

    def text(self, module: str) -> str:
        """Return the build files that apply to a module: its own, then those of the modules above it."""
        above = (name for name in self.modules if name in (".", module) or module.startswith(f"{name}/"))
        return "\n".join(self.modules[name] for name in sorted(above, key=len, reverse=True))

    def sources(self, module: str) -> list[str]:
        return list(self.folder.files(".java", ".kt", below=f"{module}/src/main", skipped=_HIDDEN))

    def main_file(self, module: str) -> str:
        """Return the module's source file with a main method, or "". Likely names are tried first."""
        names = sorted(self.sources(module), key=lambda name: not re.search(r"(App|Application|Main|Server)\.", name))
        return next((name for name in names if _MAIN.search(self.folder.text(name))), "")

    def is_application(self, module: str) -> bool:
        own = self.modules[module]
        if "<packaging>pom<" in own or not (self.folder.path / module / "src").is_dir():
            return False
        return bool(_is_war(own) or re.search(r"quarkus-maven-plugin|io\.quarkus['\"]|[mM]ain-?[cC]lass", own)) or bool(
            self.main_file(module)
        )

    def applications(self) -> list[str]:
        if "com.android." in self.text("."):
            raise NotRunnableError(f"{self.folder.path} is an Android project, which does not run in a container")
        if modules := list(filter(self.is_application, self.modules)):
            return modules
        raise NotRunnableError(
            f"{self.folder.path} is a Java project without a main class, so it has no program to run"
        )


def check(folder: Folder) -> None:
    """Raise if the project has no program."""
    _Build(folder).applications()


def lacks_prebuilt_archive(folder: Folder) -> bool:
    """Whether a Java project's Dockerfile only copies an archive that its author builds first, and there is none."""
    text = folder.text("Dockerfile") if folder.first(*MARKERS) else ""
    output = first_group(rf"^\s*(?:COPY|ADD|ARG)\b.*?\b{_ARCHIVE}", text)
    return bool(output) and not _BUILDS_ITSELF.search(text) and not any(folder.files(".jar", ".war", below=output))


def with_archive_stage(folder: Folder, dockerfile: str) -> str:
    """Return a Dockerfile with a first stage that builds the archive that it copies; "" if it needs or allows none."""
    match = re.search(rf"^\s*(?:COPY|ADD|ARG)\b.*?[\s=\"]/?(?:\./)?([\w./-]+/)?{_ARCHIVE}", dockerfile, re.MULTILINE)
    if not match or not folder.first(*MARKERS) or _BUILDS_ITSELF.search(dockerfile):
        return ""
    build = _Build(folder)
    module = posixpath.normpath(match[1] or ".")
    is_hidden = DockerIgnore.load(folder.path).excludes(folder.path / folder.first(*MARKERS))
    if module not in build.modules or is_hidden or any(folder.files(".jar", ".war", below=f"{module}/{match[2]}")):
        return ""
    release = _java_release(build, module, _named_release(build, module))
    goal = "package" if build.is_maven else _gradle_packaging(build, module).goals
    goal = goal if build.is_maven or goal.endswith("ar") else "assemble"
    compiler = _build_release(build, release)
    toolchain = _toolchain(build, module, release, compiler)
    image, cache, command = (_maven if build.is_maven else _gradle)(folder, plain(module), compiler, goal)
    stage = lines(f"FROM {image} AS sextant-archive", toolchain, "WORKDIR /src", "COPY . .", f"RUN {cache} {command}")
    variables = re.findall(rf"^\s*ARG\s+(\w+)=.*{_ARCHIVE}", dockerfile, re.MULTILINE)
    source = "|".join([rf"\S*{_ARCHIVE}", *(rf"\$\{{?{name}\b\}}?" for name, _ in variables)])
    copy = re.compile(rf"^[ \t]*(?:COPY|ADD)((?:[ \t]+--\S+)*)[ \t]+({source})(?=[ \t])", re.MULTILINE)
    text, count = copy.subn(r"COPY --from=sextant-archive\1 /src/\2", dockerfile)
    return re.sub(r"(?im)^(?=[ \t]*FROM\s)", lambda _: stage, text, count=1) if count else ""


def generate(folder: Folder, target: str) -> GeneratedDockerfile:
    build = _Build(folder)
    modules = build.applications()
    servers = (name for name in modules if _SPRING_WEB.search(build.modules[name]) or "quarkus" in build.modules[name])
    module = plain(choose_program(modules, target, folder.path.name, servers))
    named = _named_release(build, module)
    release = _java_release(build, module, named)
    compiler = _build_release(build, release)
    toolchain = _toolchain(build, module, release, compiler)
    packaging = (_maven_packaging if build.is_maven else _gradle_packaging)(build, module)
    image, cache, command = (_maven if build.is_maven else _gradle)(folder, module, compiler, packaging.goals)
    first = lines(
        f"FROM {image} AS build",
        toolchain,
        "WORKDIR /src",
        "COPY . .",
        f"RUN {cache} \\",
        f"    {command} \\",
        f"    && mkdir /out && {packaging.collects}",
    )
    if packaging.command:
        second = lines(
            f"FROM {_java_image(release, 'jre')}",
            make_folders(NOBODY),
            f"WORKDIR {APP}",
            f"USER {NOBODY}",
            *_port_instructions(build, module),
            f"CMD {exec_form(*packaging.command)}",
            f"COPY --from=build --chown={NOBODY} /out {APP}",
        )
    else:
        tomcat = 10 if release > 8 and _uses_jakarta_packages(build, module) else 9
        second = lines(
            f"FROM tomcat:{tomcat}-jre{_long_term(release)}",
            f"RUN chown {NOBODY} . .. && chown -R {NOBODY} webapps conf",
            f"USER {NOBODY}",
            "ENV PORT=8080",
            "EXPOSE 8080",
            f"COPY --from=build --chown={NOBODY} /out webapps",
        )
    notes = choice_notes(module, modules, target)
    notes += ("the Dockerfile is not used, as the archive that it copies is not built",) * lacks_prebuilt_archive(
        folder
    )
    if not packaging.command and release != _long_term(release):
        notes += (f"Tomcat runs on Java {_long_term(release)}, in place of {release}",)
    substitution = f"the project names Java {named} and is built with {compiler}" if named not in (0, compiler) else ""
    return GeneratedDockerfile("Java", f"{first}\n{second}", notes, substitution="" if toolchain else substitution)


def _build_release(build: _Build, release: int) -> int:
    """Return the release of Java that runs the build tool: the project's, or the next that Gradle can be had with."""
    if build.is_maven:
        return release
    if _has_gradle_wrapper(build.folder):
        return max(release, 17) if _gradle_version(build.folder) >= (9,) else release
    return _gradle_image(build.folder, release)[1]


def _gradle_image(folder: Folder, release: int) -> tuple[str, int]:
    """Return the oldest versions of Gradle and Java that have an image, and are not older than the project's."""
    major = _gradle_version(folder)[0]
    images = ((tag, java) for tag, releases in _GRADLE_IMAGES.items() if float(tag) >= major for java in releases)
    return next(((tag, java) for tag, java in images if java >= release), (str(max(major, 9)), release))


def _toolchain(build: _Build, module: str, release: int, compiler: int) -> str:
    """Return the instruction that puts a toolchain's JDK where Gradle looks, if Gradle itself runs on another."""
    if release == compiler or not re.search(r"JavaLanguageVersion|jvmToolchain", build.text(module)):
        return ""
    return f"COPY --from={_java_image(release, 'jdk')} /opt/java/openjdk /usr/lib/jvm/{release}"


def _uses_jakarta_packages(build: _Build, module: str) -> bool:
    """Whether a web archive is for Jakarta EE 9 or later. Its imports tell, or else its dependencies."""
    imported = {root for name in build.sources(module) for root in _WEB_IMPORT.findall(build.folder.text(name))}
    if imported:
        return "jakarta" in imported
    return "jakarta." in build.text(module) and not _JAKARTA_8.search(build.text(module))


def _java_image(release: int, kind: str) -> str:
    """Return the official image of a release's ``jdk`` or ``jre``."""
    return (
        f"adoptopenjdk:{release}-{kind}-hotspot" if release in _BEFORE_TEMURIN else f"eclipse-temurin:{release}-{kind}"
    )


def _long_term(release: int) -> int:
    return next((later for later in _RELEASES if later >= release), release)


def _has_gradle_wrapper(folder: Folder) -> bool:
    return folder.has("gradlew") and folder.has("gradle/wrapper/gradle-wrapper.jar")


def _is_war(text: str) -> bool:
    return re.search(r"""<packaging>war<|(id\W+|plugin:\s*["'])war["']|^\s*war$""", text, re.MULTILINE) is not None


def _maven(folder: Folder, module: str, release: int, goals: str) -> tuple[str, str, str]:
    """Return Maven's image, cache mount and command. Any Maven 3 project builds with the image's own Maven."""
    needs_wrapper = "apache-maven-4" in folder.text(".mvn/wrapper/maven-wrapper.properties") and folder.has("mvnw")
    program = _wrapper(folder, "mvnw") if needs_wrapper else "mvn"
    options = "--batch-mode --no-transfer-progress -DskipTests -Dcheckstyle.skip -Dmaven.gitcommitid.skip"
    options += "" if module == "." else f" --projects {module} --also-make"
    tag = _MAVEN_TAGS.get(release, f"3-eclipse-temurin-{release}")
    return f"maven:{tag}", cache_mounts("/root/.m2/repository"), f"{program} {options} {goals}"


def _gradle(folder: Folder, module: str, release: int, goals: str) -> tuple[str, str, str]:
    """Return Gradle's image, cache mount and command. Builds depend on Gradle's version, so its wrapper comes first."""
    version, java = _gradle_image(folder, release)
    has_wrapper = _has_gradle_wrapper(folder)
    image = _java_image(release, "jdk") if has_wrapper else f"gradle:{version}-jdk{java}"
    task = f":{goals}" if module == "." else f":{module.replace('/', ':')}:{goals}"
    program = _wrapper(folder, "gradlew") if has_wrapper else "gradle"
    program += " ${GRADLE_INIT_SCRIPT:+--init-script $GRADLE_INIT_SCRIPT}"  # the machine's mirror
    # Gradle's own locks do not work between containers.
    mount = f"{cache_mounts('/var/cache/gradle')},sharing=locked"
    return image, mount, f"{program} --gradle-user-home /var/cache/gradle --no-daemon --build-cache {task}"


def _wrapper(folder: Folder, name: str) -> str:
    """Return the command that runs a wrapper script, which a checkout may leave without its mode or with CRLF."""
    has_crlf = b"\r\n" in (folder.path / name).read_bytes()
    return f"sed -i 's/\\r$//' {name} && " * has_crlf + f"bash {name}"


def _gradle_version(folder: Folder) -> tuple[int, ...]:
    version = first_group(r"gradle-([0-9]+\.[0-9]+)", folder.text("gradle/wrapper/gradle-wrapper.properties"))
    return tuple(map(int, (version or "8.14").split(".")))


def _maven_packaging(build: _Build, module: str) -> _Packaging:
    text = build.text(module)
    output = posixpath.normpath(f"{module}/target")
    if "quarkus-maven-plugin" in text:
        return _quarkus("package", output)
    is_repackaged = "spring-boot-maven-plugin" in text and re.search(r"spring-boot-starter-parent|>repackage<", text)
    is_shaded = re.search(r"maven-shade-plugin|jar-with-dependencies", text) and re.search(r"[mM]ain-?Class", text)
    if is_repackaged or is_shaded or "micronaut-maven-plugin" in text:
        return _Packaging("package", _LARGEST.format(output, "app.jar"))
    if _is_war(build.modules[module]):
        return _Packaging("package", f"cp {output}/*.war /out/ROOT.war", ())
    goals = "package dependency:copy-dependencies -DincludeScope=runtime"
    collects = f"mkdir -p {output}/dependency && cp -r {output}/classes {output}/dependency /out"
    return _Packaging(goals, collects, ("java", "-cp", f"{APP}/classes:{APP}/dependency/*", _main_class(build, module)))


def _gradle_packaging(build: _Build, module: str) -> _Packaging:
    text = build.text(module)
    output = posixpath.normpath(f"{module}/build")
    jar = _LARGEST.format(f"{output}/libs", "app.jar")
    if re.search(r"""io\.quarkus["']|plugins\.quarkus""", text):
        return _quarkus("quarkusBuild", output)
    if _BOOT_PLUGIN.search(text):
        return _Packaging("bootWar" if _is_war(build.modules[module]) else "bootJar", jar)
    if _is_war(build.modules[module]):
        return _Packaging("war", f"cp {output}/libs/*.war /out/ROOT.war", ())
    if re.search(r"""application["']|^\s*application\b|io\.ktor\.plugin|plugins\.ktor""", text, re.MULTILINE):
        collects = f"cp -r {output}/install/*/* /out && rm -f /out/bin/*.bat && mv /out/bin/* /out/bin/.start"
        return _Packaging("installDist", collects, (f"{APP}/bin/.start",))
    if re.search(r"\.shadow\b", text):
        return _Packaging("shadowJar", jar)
    return _Packaging("jar", jar, ("java", "-cp", f"{APP}/app.jar", _main_class(build, module)))


def _quarkus(goal: str, output: str) -> _Packaging:
    goals = f"{goal} -Dquarkus.package.jar.type=fast-jar"
    return _Packaging(goals, f"cp -r {output}/quarkus-app/* /out", ("java", "-jar", f"{APP}/quarkus-run.jar"))


def _main_class(build: _Build, module: str) -> str:
    if named := first_group(r"[mM]ain[-.]?[cC]lass>\s*([\w.]+)\s*<", build.text(module)):
        return named
    if not (file := build.main_file(module)):
        raise NotRunnableError(f"{build.folder.path / module} has no class with a main method")
    package = first_group(r"^\s*package\s+([\w.]+)", build.folder.text(file))
    name, suffix = posixpath.splitext(posixpath.basename(file))
    return f"{package}.{name}{'Kt' * (suffix == '.kt')}".removeprefix(".")


def _named_release(build: _Build, module: str) -> int:
    """Return the newest release of Java that the project names, or 0."""
    folder = build.folder
    text = build.text(module)
    pinned = (
        folder.text(".java-version"),
        first_group(r"^java=(\S+)", folder.text(".sdkmanrc")),
        folder.tool_version("java"),
        first_group(r"^java\.runtime\.version\s*=\s*(\S+)", folder.text("system.properties")),
    )
    versions = [*(first_group(r"(?:^|-)(?:1\.)?([0-9]{1,2})\b", one) for one in pinned), *re.findall(_VERSION, text)]
    return max((int(version) for version in versions if version), default=0)


def _java_release(build: _Build, module: str, named: int) -> int:
    """Return the ``named`` release if there are images for it, and otherwise the next long-term one."""
    folder = build.folder
    text = build.text(module)
    boot = first_group(r"""(?:starter-parent</artifactId>\s*<version>|\.boot["')]+ version ["'])([0-9])""", text)
    wanted = max(17 * (boot >= "3"), named)
    if not wanted:
        wanted = 8 if boot else _newest_release(build)
    is_exact = "JavaLanguageVersion" in text or "jvmToolchain" in text or "enable-preview" in text
    has_images = wanted >= _BEFORE_TEMURIN.start and (build.is_maven or _has_gradle_wrapper(folder))
    has_images |= wanted > 21 and _gradle_image(folder, wanted)[1] == wanted  # rounding up would need Gradle 9
    return wanted if is_exact or has_images else _long_term(wanted)


def _newest_release(build: _Build) -> int:
    """Return the newest long-term release on which the build tool runs."""
    if build.is_maven or not build.folder.has("gradle/wrapper/gradle-wrapper.properties"):
        return _RELEASES[-1]
    gradle = _gradle_version(build.folder)
    return max(release for release, first in _FIRST_GRADLE.items() if gradle >= first)


def _port_instructions(build: _Build, module: str) -> tuple[str, str]:
    text = build.text(module)
    resources = f"{module}/src/main/resources/application"
    settings = "\n".join(build.folder.text(f"{resources}.{suffix}") for suffix in ("properties", "yml", "yaml"))
    key = r"^(?:(?:server|quarkus\.http)\.port\s*[=:]|server:\n(?:[ \t].*\n|\n)*?[ \t]{1,4}port:)"
    port = int(first_group(key + r"""[ \t"']*(?:\$\{[\w.]+:)?([0-9]{2,5})\b""", settings) or 8080)
    if re.search(r"quarkus-(rest|vertx-http|undertow|reactive-routes|smallrye|spring-web)", text):
        return f"ENV PORT={port} QUARKUS_HTTP_PORT={port}", f"EXPOSE {port}"
    if "springframework" in text:
        is_server = _SPRING_WEB.search(text) or _SPRING_WEB.search("".join(build.modules.values()))
        return f"ENV PORT={port} SERVER_PORT={port}", f"EXPOSE {port}" if is_server else ""
    return port_instructions(map(build.folder.text, [build.main_file(module), *build.sources(module)]), port)
