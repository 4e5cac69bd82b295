"""Makes a Dockerfile, its context and its build arguments from a seed. Most cases are valid."""

import gzip
import io
import random
import tarfile
from dataclasses import dataclass
from pathlib import Path

NAMES = ("A", "B", "MODE", "DIR")
VALUES = ("one", "v1.2.3", "x-y", "a/b", "7")
QUOTED_VALUES = ('"two words"', "'$A'", '""', r"\$B", '"it\'s"', r"a\ b", r'"q\"q"')
FILES = {
    "a.txt": 0o644,
    "b.txt": 0o600,
    "run.sh": 0o755,
    ".env.prod": 0o644,
    "with space.md": 0o664,
    "src/main.py": 0o644,
    "src/.env": 0o640,
    "src/lib/util.py": 0o444,
    "src/lib/notes.txt": 0o644,
}
SOURCES = ("a.txt", "run.sh", "src", "src/", "./src/lib", ".", "*.txt", "src/*", "src/*/*.py", "[ab].tx?", "link")
IGNORE_RULES = (".env*", "**/.env", "b.txt", "**/notes.txt", "*.md", "src/lib/*\n!src/lib/util.py", "empty", "Docker*")
OWNERS = ("7", "7:8", "postgres", "postgres:users", "nobody:10", "0:0")
METADATA = (
    'CMD ["echo", "$A"]',
    "CMD echo $A",
    'ENTRYPOINT ["/bin/env"]',
    "ENTRYPOINT exec env",
    "EXPOSE 80 53/udp",
    "EXPOSE 8000-8002 53",
    "EXPOSE ${PORT:-81}/TCP",
    "STOPSIGNAL SIGINT",
    "HEALTHCHECK --interval=5s --retries=2 CMD true",
    'HEALTHCHECK --timeout=1s --start-period=3s --start-interval=2s CMD ["true"]',
    "HEALTHCHECK NONE",
    "MAINTAINER someone",
    'SHELL ["/bin/sh", "-ec"]',
    'SHELL ["/bin/env", "B=shell", "/bin/sh", "-c"]',
)
SHOW_VARIABLES = "echo " + " ".join(f'"${{{name}-unset}}"' for name in NAMES)


@dataclass(frozen=True)
class Case:
    seed: int
    dockerfile: str
    arguments: dict[str, str]
    target: str
    ignore_files: dict[str, str]

    def write(self, folder: Path) -> None:
        """Make ``folder`` the context. Each seed has other contents, so that no case relies on another's cache."""
        for name, mode in FILES.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"{name} {self.seed}\n")
            (folder / name).chmod(mode)
        (folder / "empty").mkdir(mode=0o750)
        (folder / "link").symlink_to("a.txt")
        (folder / "src/up").symlink_to("../a.txt")
        with (
            gzip.GzipFile(folder / "pack.tar.gz", "w", mtime=0) as file,
            tarfile.open(fileobj=file, mode="w") as archive,
        ):
            entry = tarfile.TarInfo("packed/file")
            entry.size, entry.uid, entry.gid, entry.mode = 4, 5, 6, 0o640
            archive.addfile(entry, io.BytesIO(b"text"))
        for name, text in {"Dockerfile": self.dockerfile, **self.ignore_files}.items():
            (folder / name).write_text(text)

    def __str__(self) -> str:
        return f"{self.dockerfile}# arguments {self.arguments}, target {self.target!r}, ignored {self.ignore_files}"


class Generator:
    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.stages: list[str] = []
        self.count = 0

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def case(self) -> Case:
        lines = [self.argument() for _ in range(self.random.randint(0, 2))]
        for number in range(self.random.randint(1, 3)):
            base = self.pick(self.stages) if self.stages and self.chance(0.7) else "busybox"
            lines.append(f"FROM {base} AS stage{number}")
            lines += [self.instruction() for _ in range(self.random.randint(2, 6))]
            self.stages.append(f"stage{number}")
        if self.chance(0.7):
            lines.append(self.run())
        arguments = {name: self.pick((*VALUES, "", "given $B")) for name in NAMES if self.chance(0.3)}
        target = self.pick(self.stages) if self.chance(0.1) else ""
        ignore_files = {
            name: "\n".join(self.random.sample(IGNORE_RULES, 3)) + "\n"
            for name in (".dockerignore", "Dockerfile.dockerignore")
            if self.chance(0.35)
        }
        return Case(self.seed, "\n".join(lines) + "\n", arguments, target, ignore_files)

    def instruction(self) -> str:
        weights = {
            self.argument: 5,
            self.environment: 4,
            self.copy: 5,
            self.run: 3,
            self.here_document: 1,
            self.setting: 3,
            self.trigger: 0.7,
            lambda: self.pick(METADATA): 3,
        }
        return self.random.choices(list(weights), list(weights.values()))[0]()

    def unique(self, prefix: str) -> str:
        self.count += 1
        return f"{prefix}{self.count}"

    def reference(self) -> str:
        name, other = self.pick(NAMES), self.pick(NAMES)
        modifier = self.pick((":-d", ":+p", "-d", "+p", f":-${other}", f":-${{{other}:-n}}", "#*.", "%%.*", "/./_"))
        return self.pick((f"${name}", f"${{{name}}}", f"${{{name}{modifier}}}"))

    def value(self) -> str:
        forms = (self.pick(VALUES), self.pick(QUOTED_VALUES), self.reference(), f'"p {self.reference()}"')
        return self.random.choices(forms, (4, 2, 3, 1))[0]

    def argument(self) -> str:
        return f"ARG {self.pick(NAMES)}" + (f"={self.value()}" if self.chance(0.6) else "")

    def environment(self) -> str:
        if self.chance(0.15):
            return f"ENV {self.pick(NAMES)} old {self.value()}"
        names = self.random.sample(NAMES, self.random.randint(1, 2))
        return "ENV " + " ".join(f"{name}={self.value()}" for name in names)

    def setting(self) -> str:
        return self.pick(
            (
                f"WORKDIR {self.pick(('/app', 'sub', '/opt/deep/er/', '..', '/w' + self.reference()))}",
                f"WORKDIR {self.unique('/work')}",
                f"USER {self.pick(OWNERS)}\nWORKDIR {self.unique('/own')}/below",
                f"WORKDIR {self.unique('/work')}\nCOPY {self.copy_flags()}src .",
                f"USER {self.pick((*OWNERS, 'root'))}",
                f"VOLUME {self.pick(('/data', '/tmp', '/v1 /v2'))}",
                f'VOLUME ["/v{self.reference()}"]',
                f"LABEL {self.unique('label')}={self.value()}",
            )
        )

    def copy_flags(self) -> str:
        flags = [f"--chown={self.pick(OWNERS)} "] if self.chance(0.3) else []
        flags += [f"--chmod={self.pick(('755', '0640', '4711'))} "] if self.chance(0.25) else []
        if self.chance(0.2) and not any(name in "".join(flags) for name in ("postgres", "nobody")):
            flags.append("--link ")  # which cannot look names up
        return "".join(flags)

    def copy(self) -> str:
        folder = self.pick((self.unique("/to") + "/", self.unique("/new/to") + "/", "./", "rel/", "/opt/", "/var/run/"))
        start = f"{self.pick(('COPY', 'COPY', 'ADD'))} {self.copy_flags()}"
        origin = self.pick((*self.stages, *map(str, range(len(self.stages))), "busybox"))
        built = self.pick(("/tmp", "/opt", "/opt/n*", "etc/group"))
        forms = {
            f"{start}{self.pick(SOURCES)} {folder}": 6,
            f"{start}a.txt {self.pick(SOURCES)} {folder}": 1,
            f"{start}{self.pick(('a.txt', 'src', 'link'))} {self.unique('/named')}": 2,
            f'{start}["run.sh", "{self.unique("/as ")}{self.reference()}.x"]': 1,
            f"{start}pack.tar.gz {folder}": 1,
            f"COPY --from={origin} {self.copy_flags()}{built} {folder}": 3,
        }
        line = self.random.choices(list(forms), list(forms.values()))[0]
        # With --link, BuildKit replaces a link at the destination. Docker follows it, unless it has containerd's store.
        return line.replace("--link ", "") if folder == "/var/run/" else line

    def run(self) -> str:
        output = self.unique("/tmp/out")
        origin = self.pick((*self.stages, "busybox"))
        cache = f"--mount=type=cache,id={self.seed}-{self.count},target=/c,mode=0777"
        nested = self.pick(("/deep/er/m", "/var/run/a/m"))
        forms = {
            f"RUN {SHOW_VARIABLES} $(id -u):$(id -g) $PWD $HOME >{output}": 8,
            f'RUN ["/bin/sh", "-c", "echo $A $MODE >{output}"]': 1,
            f"RUN --mount=target=/m find /m | sort >{output}": 1,
            f"RUN --mount=type=bind,source=src,target=/mnt cp -r /mnt {output}": 1,
            f"RUN --mount=from={origin},source=/opt,target=/m ls /m >{output}": 1,
            f"RUN {cache},sharing={self.pick(('locked', 'shared'))} touch /c/made && ls -A /c >{output}": 1,
            f"RUN --mount=type=tmpfs,target=/opt ls -A /opt >{output}": 1,
            f"RUN --mount=type=tmpfs,target={nested} env | grep -c HOST >{output} || :": 1,
            f"RUN <<EOF\n{SHOW_VARIABLES} >{output}\nln -s {output} {output}.link\nEOF": 1,
            f"RUN cat <<-'EOF' >{output}\n\t$A\n\tEOF": 0.5,
        }
        return self.random.choices(list(forms), list(forms.values()))[0]

    def here_document(self) -> str:
        marker = self.pick(("EOF", '"EOF"', "-EOF"))
        body = f"\t{self.reference()} '{self.reference()}' \\$A \"quoted\""
        return f"COPY {self.copy_flags()}<<{marker} {self.unique('/here')}\n{body}\nEOF"

    def trigger(self) -> str:
        run = f"RUN {SHOW_VARIABLES} >{self.unique('/tmp/triggered')}"
        return "ONBUILD " + self.pick((self.environment(), self.argument(), "COPY a.txt /triggered", run))


def generate(seed: int) -> Case:
    return Generator(seed).case()
