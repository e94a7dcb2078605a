"""Builds a program for each C library, which prints what that library finds for a name."""

import subprocess
from pathlib import Path

COMPILERS = {"glibc": "gcc", "musl": "musl-gcc"}
SOURCE = r"""
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>

int main(int argc, char **argv) {
    struct addrinfo wanted = {.ai_socktype = SOCK_DGRAM}, *list;
    int status = getaddrinfo(argv[argc - 1], NULL, &wanted, &list);
    if (status) return printf("failed: %s: %s\n", argv[argc - 1], gai_strerror(status)) < 0;
    for (struct addrinfo *one = list; one; one = one->ai_next)
        if (one->ai_family == AF_INET) puts(inet_ntoa(((struct sockaddr_in *)one->ai_addr)->sin_addr));
}
"""


def build_lookers(directory: Path) -> dict[str, Path]:
    """Return the static programs by the name of their library. They end with 0 also if they find nothing."""
    directory.mkdir(exist_ok=True)
    for library, compiler in COMPILERS.items():
        command = compiler, "-static", "-x", "c", "-o", str(directory / library), "-"
        subprocess.run(command, input=SOURCE, text=True, capture_output=True, check=True)
    return {library: directory / library for library in COMPILERS}
