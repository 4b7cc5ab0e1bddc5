"""Builds images with Podman, without a registry."""

import shutil
import tempfile
from pathlib import Path

from support import TOOLS, run, write

# A minimal system from debootstrap takes the place of this image.
BASE_IMAGE = "docker.io/library/debian:12-slim"
PODMAN_SETTINGS = """
[containers]
default_ulimits = []
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[network]
network_backend = "netavark"
"""
STORAGE_SETTINGS = """
[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
"""


def set_up_podman():
    write("/etc/containers/containers.conf", PODMAN_SETTINGS)
    write("/etc/containers/storage.conf", STORAGE_SETTINGS)
    import_files(BASE_IMAGE, TOOLS / "base", ".", "ENV PATH=/usr/sbin:/usr/bin")


def import_files(tag, directory, name, instruction):
    with tempfile.NamedTemporaryFile() as archive:
        run("tar", "--create", "--file", archive.name, "--directory", directory, name)
        run("podman", "import", "--change", instruction, archive.name, tag)


def build(binary, tag):
    """Builds an image from the Containerfile that `binary` generates."""
    with tempfile.TemporaryDirectory() as context:
        shutil.copy(binary, Path(context, "ottla"))
        write(Path(context, "Containerfile"), run(binary, "generate", "containerfile"))
        run("podman", "build", "--pull=never", "-t", tag, "-f", "Containerfile", ".", cwd=context)
