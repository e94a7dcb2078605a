"""Imports all of ringipam, and then forks a process for each line of its input. warm.py is the other side."""

import atexit
import gc
import json
import os
import sys
import traceback
from functools import cache
from importlib import import_module
from pathlib import Path
from pkgutil import walk_packages
from typing import NoReturn

import ringipam
from ringipam.node import tls

PASSWORD = "correct horse battery staple"
"""Most daemons have it, so its key is derived only once."""
NAMESPACES = ("net", "uts", "pid", "mnt")


def warm_up() -> None:
    for module in walk_packages(ringipam.__path__, "ringipam."):
        import_module(module.name)
    tls._ca_secret = cache(tls._ca_secret)
    tls._ca_secret(PASSWORD.encode())
    gc.freeze()  # a collection would copy every page


def take_over(placeholder: Path) -> None:
    """Take the environment, standard streams, namespaces and directories of a process. They are all opened first."""
    variables = os.fsdecode((placeholder / "environ").read_bytes()).split("\0")[:-1]
    os.environ.clear()
    os.environ.update(variable.split("=", 1) for variable in variables)
    streams = [os.open(placeholder / "fd/0", os.O_RDONLY)]
    streams += [os.open(placeholder / f"fd/{number}", os.O_WRONLY | os.O_APPEND) for number in (1, 2)]
    others = [name for name in NAMESPACES if not (placeholder / "ns" / name).samefile(f"/proc/self/ns/{name}")]
    namespaces = [os.open(placeholder / "ns" / name, os.O_RDONLY) for name in others]
    directory = os.open(placeholder / "cwd", os.O_RDONLY)
    for namespace in namespaces:
        os.setns(namespace)
    os.chdir(directory)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
    for descriptor in (*streams, *namespaces, directory):
        os.close(descriptor)


def run(script: str, arguments: list[str]) -> NoReturn:
    """Do what `python -c` does, apart from freeing every object at the end."""
    sys.argv = ["-c", *arguments]
    sys.path[0] = ""
    status = 0
    try:
        exec(script, {"__name__": "__main__"})
    except SystemExit as ended:
        status = ended.code or 0
    except BaseException:
        traceback.print_exc()
        status = 1
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)


def fork_an_orphan(placeholder: int, script: str, arguments: list[str]) -> str:
    """Fork twice, and return the id of the second process once its parent is gone. Returns "" after a failure."""
    reading, writing = os.pipe()
    parent = os.fork()
    if not parent:
        os.close(reading)
        take_over(Path(f"/proc/{placeholder}"))
        if orphan := os.fork():
            os.write(writing, b"%d" % orphan)
            os._exit(0)
        os.close(writing)
        run(script, arguments)
    os.close(writing)
    os.waitpid(parent, 0)
    with open(reading) as pipe:
        return pipe.read()


if __name__ == "__main__":
    warm_up()
    print("ready", flush=True)
    for line in sys.stdin:
        print(fork_an_orphan(*json.loads(line)), flush=True)
