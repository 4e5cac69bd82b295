"""Runs pip so that it starts no other program, which leaves it the installation of wheels.

    python3 -P wheels_only.py REFUSAL (-m pip | PATH) ARGUMENTS...

All build code runs in a child of pip, and so does git. ``--only-binary`` would not do: it holds neither for a folder
nor for a URL, and a requirements file can turn it off.
"""

import os
import runpy
import sys

_STARTS = frozenset({"subprocess.Popen", "os.exec", "os.fork", "os.forkpty", "os.posix_spawn", "os.spawn", "os.system"})
_BUILD_PROGRAMS = (sys.executable, "git", "hg", "svn", "bzr")


def main(refusal: str, program: str, *arguments: str) -> None:
    def refuse(event: str, details: tuple[object, ...]) -> None:
        if event == "subprocess.Popen" and details[0] in _BUILD_PROGRAMS:  # pip would reword an exception
            os.write(sys.stderr.fileno(), f"\nERROR: {refusal}\n".encode())
            os._exit(1)
        if event in _STARTS:  # pip does without the programs that only describe the machine
            raise PermissionError(refusal)

    sys.addaudithook(refuse)
    if program == "-m":
        sys.argv = list(arguments)
        runpy.run_module(arguments[0], run_name="__main__", alter_sys=True)
    else:
        sys.argv = [program, *arguments]
        runpy.run_path(program, run_name="__main__")


if __name__ == "__main__":
    main(*sys.argv[1:])
