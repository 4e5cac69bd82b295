"""The demonstrations of the pages: each ``console`` block after ``<!-- demo: KIND -->``, one shell per page.

KIND is ``cluster`` (the control plane and a node; needs root, runc and a network namespace of its own), ``stack`` (the
same with all default systems, as after ``make up``), ``api`` (the control plane alone), ``programs`` (nothing but what
the page starts), or the same with more: ``go`` (Go and its module proxy), ``etcd`` (the real one), ``helm`` or
``runtime`` (what a node needs). With ``simulated``, the shell runs under ``sextant test``. ``kubectl`` and ``ctr`` need
that program, ``lan`` gives the machine the address 192.0.2.1, and ``ports`` are programs on well-known ports.

A page with ``<!-- continues: docs/PAGE.md -->`` goes on in that page's shell and cluster, and is part of its test.
Three comments at the end of a command tell the test what they tell the reader:

- ``# after a moment``: it is repeated until its output has the last line that the page shows.
- ``# keeps running``: it goes to the background, and the next command waits for that line.
- ``# after Ctrl-C``: the command that kept running is interrupted first.

What is compared: the commands' output, with names, addresses, digests and ages made equal. A line ``...`` stands for
any lines. A code block after ``<!-- file: NAME -->`` is a file in the folder of the shell.
``/var/lib/sextant`` and ``/mnt/ssd`` stand for folders of the test.

A transcript that needs more, such as several machines, has no mark. A test that has those calls ``assert_shown``.
"""

import os
import re
import shlex
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.support.privileges import why_unprivileged

ROOT = Path(__file__).resolve().parents[2]
READERS_PATH = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
"""With ``sextant`` on the ``PATH``, its messages call it by that name."""
_BLOCK = re.compile(r"<!-- demo: (\w+) -->\n```console\n(.*?)```", re.DOTALL)
_FILE = re.compile(r"<!-- file: ([\w./]+) -->\n```\w+\n(.*?)```", re.DOTALL)
_CONTINUES = re.compile(r"<!-- continues: (\S+) -->")
_PATIENCE_SECONDS = 150
_VARYING = [
    (r"sha256:[0-9a-f]{64}", "DIGEST"),
    (r"#sign-in=\S+", "#sign-in=CODE"),
    (r"hello-[a-z0-9]{6,10}-[a-z0-9]{5}\b", "hello-POD"),
    (r"payments-[a-z0-9]{6,10}-[a-z0-9]{5}\b", "payments-POD"),
    (r"\b[0-9a-f]{12}\b", "ID"),
    (r"\b1(0|27)(\.\d+){3}(?!\d)", "IP"),
    (r"(ready(:| at) https://IP):\d+", r"\1:PORT"),
    (r"(leader|follower) +healthy +[\d.]+", "voter healthy VERSION"),
    (r"\b\d{4}-\d\d-\d\dT[0-9:.]+Z", "TIME"),
    (r"\b(\d+[dhms])+\b", "AGE"),
    (r"\b\d+ (s|min) ago", "AGE ago"),
    (r"v\d+\.\d+\.\d+(\+sextant[.\d]*)?", "VERSION"),
    (r"(Python )\d+\.\d+\.\d+", r"\1VERSION"),
    (r"\b\d+\.\d+ ?MB\b", "SIZE"),
    (r"(process|pid) \d+", r"\1 N"),
]


@dataclass(frozen=True)
class Step:
    command: str
    expected: list[str]

    @property
    def script(self) -> str:
        """The command for bash, with what its comment asks of the reader."""
        command, _, comment = self.command.rpartition("  # ")
        match comment:
            case "after a moment":
                return self._repeated(command)
            case "keeps running":
                start = f"env --default-signal=INT {command} >~/running.log 2>&1 & running=$!"
                return f"{start}\n{self._repeated('cat ~/running.log')}"
            case "after Ctrl-C":
                return f"kill -INT $running; wait $running; rm ~/running.log\n{command}"
        return self.command

    def _repeated(self, command: str) -> str:
        awaited = shlex.quote(next(line for line in reversed(self.expected) if line != "..."))
        return f"""
            deadline=$((SECONDS + {_PATIENCE_SECONDS}))
            until seen=$(exec 2>&1; {command}); [[ $seen == *{awaited}* ]] || ((SECONDS > deadline)); do sleep 1; done
            echo "$seen"
        """


@dataclass(frozen=True)
class Demo:
    """The demonstrations of one page."""

    page: str
    kinds: frozenset[str]
    steps: tuple[Step, ...]
    files: tuple[tuple[str, str], ...]

    @property
    def needs_node(self) -> bool:
        return not self.kinds.isdisjoint({"cluster", "stack"})

    @property
    def up_flags(self) -> str:
        """The flags of ``sextant up`` that select the systems."""
        return "" if "stack" in self.kinds else f"--only {'node' if self.needs_node else 'control-plane'}"

    @property
    def needs_cluster(self) -> bool:
        return not self.kinds <= {"programs", "go", "etcd", "runtime", "simulated", "ports", "helm"}

    @property
    def timeout_seconds(self) -> int:
        return 900 if "go" in self.kinds or len(self.steps) > 20 else 400

    def __str__(self) -> str:
        return self.page


def demos(tree: Path = ROOT) -> list[Demo]:
    pages = [tree / "README.md", *sorted(tree.glob("docs/**/*.md")), *sorted(tree.glob("examples/*/README.md"))]
    texts = {page: page.read_text() for page in pages}
    for page, text in list(texts.items()):
        if continued := _CONTINUES.search(text):
            texts[tree / continued[1]] += texts.pop(page)
    found = []
    for page, text in texts.items():
        blocks = _BLOCK.findall(text)
        steps = tuple(step for _, block in blocks for step in _steps(block))
        if steps:
            kinds = frozenset(kind for kind, _ in blocks)
            found.append(Demo(str(page.relative_to(tree)), kinds, steps, tuple(_FILE.findall(text))))
    return found


def first_screen() -> Demo:
    """README's first demonstration, which needs nothing but ``make up``. Later ones may need kubectl."""
    kind, block = _BLOCK.findall((ROOT / "README.md").read_text())[0]
    return Demo("README.md", frozenset({kind}), tuple(_steps(block)), ())


def later_screens() -> Demo:
    """README's other demonstrations, which go on where the first has ended."""
    blocks = _BLOCK.findall((ROOT / "README.md").read_text())[1:]
    steps = tuple(step for _, block in blocks for step in _steps(block))
    return Demo("README.md", frozenset(kind for kind, _ in blocks), steps, ())


def _steps(text: str) -> list[Step]:
    steps: list[Step] = []
    for line in text.rstrip("\n").split("\n"):
        if line.startswith("$ "):
            steps.append(Step(line[2:], []))
        elif line.startswith("> "):
            steps[-1] = Step(f"{steps[-1].command}\n{line[2:]}", [])
        else:
            steps[-1].expected.append(line)
    return steps


def normal(lines: list[str]) -> list[str]:
    text = "\n".join(lines).replace(os.uname().nodename.lower(), "vm")
    for pattern, word in _VARYING:
        text = re.sub(pattern, word, text)
    return [" ".join(line.split()) for line in text.split("\n") if line.strip()]


def matches(expected: list[str], actual: list[str]) -> bool:
    """Whether the outputs are equal; ``...`` in what is expected stands for any lines."""
    pattern = "".join("(?:.*\n)*?" if line == "..." else re.escape(f"{line}\n") for line in normal(expected))
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in normal(actual))) is not None


def transcripts(text: str) -> list[Step]:
    """The steps of all ``console`` blocks, with or without a mark."""
    return [step for block in re.findall(r"```console\n(.*?)```", text, re.DOTALL) for step in _steps(block)]


def assert_shown(how_to: str, command: str, output: str) -> None:
    """Fail unless the how-to shows this output for the command."""
    text = (ROOT / "docs/how-to" / how_to).read_text()
    (step,) = (step for step in transcripts(text) if step.command == command)
    assert matches(step.expected, output.splitlines()), f"{how_to} does not show this for {command}:\n{output}"


def missing_for(demo: Demo) -> str:
    """Why the demonstration cannot run here; empty if it can."""
    for program in demo.kinds & {"ctr", "kubectl", "go", "etcd", "helm"}:
        if not shutil.which(program):
            return f"{program} is not installed"
    if "ports" in demo.kinds and why_unprivileged():  # well-known ports need a network of their own
        return why_unprivileged()
    if not demo.needs_node and "runtime" not in demo.kinds:
        return ""
    if reason := why_unprivileged():
        return reason
    programs = [name for name in ("runc", "nft", "ip", "unshare", "curl") if shutil.which(name) is None]
    if not any(Path(one).exists() for one in ("/bin/busybox", "/usr/bin/busybox")):
        programs.append("busybox (static)")
    return f"not installed: {', '.join(programs)}" if programs else ""
