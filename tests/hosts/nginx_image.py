"""Makes an image `nginx` from the nginx of this machine, as tests reach no registry."""

import re
import shutil
import tarfile
from io import BytesIO

from debians import Debian, rootfs_tar
from lab import run

FILES = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\nnginx:x:101:101::/:/bin/sh\n",
    "etc/group": "root:x:0:\nnginx:x:101:\n",
    "etc/nginx/nginx.conf": """
user nginx;
daemon off;
error_log stderr;
events {}
http {
    access_log off;
    include /etc/nginx/conf.d/*.conf;
}
""",
    "var/lib/nginx/.keep": "",
}
"""Like the public image, it reads its sites from `conf.d`."""


def add_nginx_image(host: Debian) -> None:
    """The image has the programs of busybox, too."""
    program = str(shutil.which("nginx"))
    archive = host.machine.path("/srv/nginx.tar")
    archive.write_bytes(rootfs_tar())
    with tarfile.open(archive, "a", dereference=True) as tar:
        tar.add(program, "bin/nginx")
        for library in re.findall(r"/\S+", run("ldd", program)):
            tar.add(library)
        for name, text in FILES.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            tar.addfile(entry, BytesIO(text.encode()))
    changes = """--change 'ENV PATH=/bin' --change 'CMD ["nginx"]' --change 'STOPSIGNAL SIGQUIT'"""
    host.run(f"docker import {changes} /srv/nginx.tar docker.io/library/nginx:latest")
